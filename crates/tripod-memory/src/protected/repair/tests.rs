//! Repairs of deliberate damage.

use fastrand::Rng;

use super::*;
use crate::protected::checksum::{Binding, BlockChecksums};

fn stripe(data: usize, parity: usize, random: &mut Rng) -> Stripe {
    let random = |_| std::array::from_fn(|_| random.u8(..));
    let shape = Shape { data, parity };
    let mut blocks = (0..data).map(random).collect::<Vec<Block>>();
    let lost = Members::default();
    blocks.extend(parity_of(&blocks).into_iter().take(parity));
    let mut stripe = Stripe { shape, checksums: Vec::new(), blocks, lost };
    certify(&mut stripe);
    stripe
}

fn parity_of(data: &[Block]) -> [Block; 2] {
    let mut p = [0; BLOCK_BYTES];
    let mut q = [0; BLOCK_BYTES];
    parity::encode(&data.iter().collect::<Vec<_>>(), &mut p, &mut q);
    [p, q]
}

/// Makes the checksums match all members.
fn certify(stripe: &mut Stripe) {
    let checksums = stripe.blocks.iter().enumerate().map(|(member, block)| {
        let binding = Binding::new(1, member as u32, 2);
        ChecksumCopies { copies: [BlockChecksums::new(block, binding); 3], binding }
    });
    stripe.checksums = checksums.collect();
}

/// Damages a stripe of 16 + 2, repairs it, and checks which members were damaged and which still
/// are.
#[track_caller]
fn check(damage: impl FnOnce(&mut [Block]), damaged: &[usize], left: &[usize]) {
    let mut stripe = stripe(16, 2, &mut Rng::with_seed(11));
    let whole = stripe.blocks.clone();
    damage(&mut stripe.blocks);
    let outcome = stripe.repair();
    let found = |members: Members| members.iter().collect::<Vec<_>>();
    assert_eq!((found(outcome.damaged), found(outcome.left)), (damaged.to_vec(), left.to_vec()));
    for (member, (block, whole)) in stripe.blocks.iter().zip(&whole).enumerate().take(16) {
        assert_eq!(block == whole, !outcome.left.has(member), "member {member}");
    }
    let mut counted = whole;
    lose(&mut counted, left);
    assert!(stripe.blocks[16..] == parity_of(&counted[..16]), "parity does not match the data");
}

fn outcome(damaged: u64, left: u64) -> RepairOutcome {
    let damaged = Members(damaged);
    let left = Members(left);
    RepairOutcome { damaged, repaired: damaged.without(left), left }
}

fn lose(blocks: &mut [Block], members: &[usize]) {
    for &member in members {
        blocks[member].fill(0);
    }
}

#[test]
fn a_whole_stripe_is_left_alone() {
    check(|_| {}, &[], &[]);
}

#[test]
fn two_lost_blocks_come_back_wherever_they_are() {
    for lost in [[0, 15], [3, 16], [4, 17], [16, 17]] {
        check(|blocks| lose(blocks, &lost), &lost, &[]);
    }
}

#[test]
fn three_lost_blocks_are_damage_that_stays() {
    check(|blocks| lose(blocks, &[1, 2, 3]), &[1, 2, 3], &[1, 2, 3]);
}

#[test]
fn bursts_in_all_blocks_are_repaired_if_no_sector_has_more_than_two() {
    let damage = |blocks: &mut [Block]| {
        for (member, block) in blocks.iter_mut().take(16).enumerate() {
            block[member / 2 * SECTOR_BYTES..][..5].fill(0x55);
        }
    };
    check(damage, &Vec::from_iter(0..16), &[]);
}

#[test]
fn single_flips_are_repaired_where_parity_is_not_enough() {
    let damage = |blocks: &mut [Block]| {
        for block in &mut blocks[2..9] {
            block[100] ^= 4;
        }
    };
    check(damage, &Vec::from_iter(2..9), &[]);
}

#[test]
fn a_flip_that_is_turned_back_makes_room_for_two_lost_blocks() {
    let damage = |blocks: &mut [Block]| {
        lose(blocks, &[5, 6]);
        blocks[7][0] ^= 1;
    };
    check(damage, &[5, 6, 7], &[]);
}

#[test]
fn lost_blocks_take_no_protection_from_the_others() {
    let mut stripe = stripe(16, 2, &mut Rng::with_seed(16));
    let whole = stripe.blocks.clone();
    lose(&mut stripe.blocks, &[1, 2, 3]);
    let lost = Members(0b1110);
    assert_eq!(stripe.repair(), outcome(lost.0, lost.0));
    // The store does the same after a change.
    let sums = stripe.checksums.clone();
    certify(&mut stripe);
    stripe.checksums[..16].copy_from_slice(&sums[..16]);
    lose(&mut stripe.blocks, &[5, 15]);
    assert_eq!(stripe.repair().left, lost);
    assert!(stripe.blocks[4..16] == whole[4..16]);
    // They are accepted again once they are correct.
    stripe.blocks[..4].copy_from_slice(&whole[..4]);
    assert_eq!(stripe.repair(), RepairOutcome::default());
    assert!(stripe.blocks == whole);
}

#[test]
fn parity_that_its_sums_accept_has_to_be_that_of_the_data_all_the_same() {
    for wrong in [16, 17] {
        let mut stripe = stripe(16, 2, &mut Rng::with_seed(17));
        let whole = stripe.blocks.clone();
        stripe.blocks[wrong][7] ^= 1;
        certify(&mut stripe);
        // The other parity is enough for one lost block.
        for lost in [&[][..], &[4]] {
            lose(&mut stripe.blocks, lost);
            let outcome = stripe.repair();
            assert_eq!((outcome.damaged.has(wrong), outcome.left), (true, Members::default()));
            assert!(stripe.blocks == whole, "{wrong} was wrong");
            stripe.blocks[wrong][7] ^= 1;
        }
    }
}

#[test]
fn blocks_that_changed_places_with_their_sums_are_found() {
    for is_one_left in [false, true] {
        let mut stripe = stripe(16, 2, &mut Rng::with_seed(12));
        let whole = stripe.blocks.clone();
        let three = stripe.checksums[3].copies;
        let nine = stripe.checksums[9].copies;
        stripe.blocks.swap(3, 9);
        (stripe.checksums[3].copies, stripe.checksums[9].copies) = (nine, three);
        if is_one_left {
            (stripe.checksums[3].copies[2], stripe.checksums[9].copies[2]) = (three[2], nine[2]);
            assert_eq!(stripe.repair().left, Members::default());
            assert!(stripe.blocks == whole, "one correct copy each is enough");
        } else {
            // No source has the correct bytes, so none are returned.
            assert_eq!(stripe.repair().left, Members(1 << 3 | 1 << 9));
        }
    }
}

#[test]
fn a_stale_block_whose_sums_are_stale_too_is_restored_if_p_and_q_agree() {
    for member in [0, 9, 16, 17] {
        let mut stripe = stripe(16, 2, &mut Rng::with_seed(15));
        let whole = stripe.blocks.clone();
        stripe.blocks[member].fill(3);
        let stale = BlockChecksums::new(&stripe.blocks[member], Binding::new(1, member as u32, 1));
        stripe.checksums[member].copies = [stale; 3];
        assert_eq!(stripe.repair().left, Members::default());
        assert!(stripe.blocks == whole, "member {member}");
    }
}

#[test]
fn a_mirror_is_repaired_from_a_minority() {
    let mut stripe = stripe(1, 2, &mut Rng::with_seed(13));
    let whole = stripe.blocks.clone();
    assert!(whole[0] == whole[1] && whole[1] == whole[2]);
    // Two copies agree on wrong bytes: merely comparing copies would overwrite the correct third
    // one.
    stripe.blocks[0].fill(9);
    stripe.blocks[2].fill(9);
    assert_eq!(stripe.repair(), outcome(0b101, 0));
    assert!(stripe.blocks == whole);
}

#[test]
fn without_parity_one_bit_is_repaired_and_two_are_said() {
    let mut stripe = stripe(1, 0, &mut Rng::with_seed(14));
    stripe.blocks[0][9] ^= 8;
    assert_eq!(stripe.repair(), outcome(1, 0));
    stripe.blocks[0][9] ^= 9;
    assert_eq!(stripe.repair(), outcome(1, 1));
}
