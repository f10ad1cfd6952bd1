//! Compares the ledger with a list of all charges, and tests single behaviours.

use proptest::prelude::*;

use super::*;

/// root <- a <- aa, root <- b, a <- ab
const PARENTS: [Option<NodeId>; 5] = [None, Some(ROOT), Some(1), Some(ROOT), Some(1)];
const LIMITS: [u64; 5] = [100, 60, 30, 70, 60];

fn ledger() -> Ledger {
    let mut ledger = Ledger::new(LIMITS[ROOT]);
    for node in 1..PARENTS.len() {
        assert_eq!(ledger.add_node(PARENTS[node].unwrap(), LIMITS[node]), node);
    }
    ledger
}

const A: NodeId = 1;
const AA: NodeId = 2;
const B: NodeId = 3;
const AB: NodeId = 4;

fn granted(ledger: &mut Ledger, node: NodeId, bytes: u64) {
    assert_eq!(ledger.take(Charge::Reserved, node, bytes), Ok(()));
}

#[test]
fn used_bytes_bind_a_child_and_its_parent_but_not_the_root() {
    let mut ledger = ledger();
    ledger.commit(100).unwrap();
    ledger.take(Charge::Used, AA, 30).unwrap();
    ledger.take(Charge::Used, A, 30).unwrap();
    ledger.take(Charge::Used, B, 70).unwrap();
    ledger.take(Charge::Used, ROOT, 100).unwrap();
    let refusal = ChargeRefusal::Short { node: A, free: 0 };
    assert_eq!(ledger.take(Charge::Used, AB, 1), Err(refusal));
    assert_eq!(ledger.take(Charge::Used, AA, 31), Err(ChargeRefusal::Unsatisfiable));
    let charged = [ROOT, A, AA, B].map(|node| ledger.charged(node));
    assert_eq!(charged, [100, 60, 30, 70]);
    ledger.uncommit(100);
    assert_eq!((ledger.charged(ROOT), ledger.peak()), (0, 100));
}

#[test]
fn what_is_committed_takes_the_room_of_reservations_and_the_other_way_round() {
    let mut ledger = ledger();
    ledger.commit(60).unwrap();
    assert_eq!(
        ledger.take(Charge::Reserved, B, 41),
        Err(ChargeRefusal::Short { node: ROOT, free: 40 })
    );
    granted(&mut ledger, B, 10);
    assert_eq!(ledger.commit(31), Err(ChargeRefusal::Short { node: ROOT, free: 30 }));
    assert_eq!(ledger.commit(101), Err(ChargeRefusal::Unsatisfiable));
}

#[test]
fn the_largest_limit_overflows_no_sum() {
    let mut ledger = Ledger::new(u64::MAX);
    let a = ledger.add_node(ROOT, u64::MAX);
    let b = ledger.add_node(ROOT, u64::MAX);
    for node in [a, b, ROOT] {
        ledger.take(Charge::Used, node, u64::MAX).unwrap();
    }
    assert_eq!(ledger.take(Charge::Used, a, 1), Err(ChargeRefusal::Short { node: a, free: 0 }));
    ledger.release(Charge::Used, a, u64::MAX);
    ledger.commit(1).unwrap();
    ledger.commit(u64::MAX - 1).unwrap();
    ledger.uncommit(u64::MAX);
    granted(&mut ledger, a, u64::MAX);
    assert_eq!(ledger.take(Charge::Reserved, b, 1), Err(ChargeRefusal::Short { node: b, free: 0 }));
}

#[test]
fn nothing_is_released_that_was_not_charged() {
    let mut start = ledger();
    granted(&mut start, A, 10);
    start.take(Charge::Used, B, 20).unwrap();
    start.commit(30).unwrap();
    // Not by an overflow, which a release build does not detect.
    let refuses = |step: fn(&mut Ledger)| {
        let mut ledger = start.clone();
        let outcome = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| step(&mut ledger)));
        let message = outcome.err().and_then(|panic| panic.downcast::<&str>().ok());
        message.is_some_and(|message| message.starts_with("only c"))
    };
    assert!(refuses(|ledger| ledger.release(Charge::Reserved, A, 11)));
    assert!(refuses(|ledger| ledger.release(Charge::Reserved, AA, 10)));
    assert!(refuses(|ledger| ledger.release(Charge::Used, A, 11)));
    assert!(refuses(|ledger| ledger.release(Charge::Used, ROOT, 21)));
    assert!(refuses(|ledger| ledger.uncommit(31)));
    assert!(!refuses(|ledger| ledger.uncommit(30)));
}

#[test]
fn a_child_has_the_lowest_limit_on_its_path() {
    let mut ledger = ledger();
    let child = ledger.add_node(A, 80);
    assert_eq!(ledger.limit(child), 60);
    ledger.set_limit(A, 500);
    assert_eq!([A, AA, child].map(|node| ledger.limit(node)), [100, 30, 80]);
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(1000) })]

    #[test]
    fn any_sequence_agrees_with_the_naive_model(
        steps in prop::collection::vec((0..8, 0..PARENTS.len(), 0..70_u64), 1..120),
    ) {
        let path = |node| std::iter::successors(Some(node), |step: &NodeId| PARENTS[*step]);
        let limit = |limits: [u64; 5], node| path(node).map(|step| limits[step]).min().unwrap();
        let charged = |held: &[(Charge, NodeId, u64)], at| {
            let there = held.iter().filter(|it| it.0.counts_at(at) && path(it.1).any(|step| step == at));
            there.map(|it| it.2).sum::<u64>()
        };
        let mut ledger = ledger();
        let mut limits = LIMITS;
        let mut held = Vec::new();
        for (step, node, bytes) in steps {
            match step {
                0..3 => {
                    let charge = if step == 0 { Charge::Used } else { Charge::Reserved };
                    let has_room = |at| !charge.counts_at(at) || charged(&held, at) + bytes <= limit(limits, at);
                    let fits = bytes == 0 || (bytes <= limit(limits, node) && path(node).all(has_room));
                    prop_assert_eq!(ledger.take(charge, node, bytes).is_ok(), fits);
                    held.extend(fits.then_some((charge, node, bytes)));
                }
                3 => held.push((Charge::Reserved, node, ledger.overdraw(node, bytes))),
                4 => {
                    limits[node] = 2 * bytes;
                    ledger.set_limit(node, 2 * bytes);
                }
                _ if held.is_empty() => {}
                _ => {
                    let (charge, node, bytes) = held.swap_remove(bytes as usize % held.len());
                    ledger.release(charge, node, bytes);
                }
            }
            for at in 0..PARENTS.len() {
                prop_assert_eq!((ledger.charged(at), ledger.limit(at)), (charged(&held, at), limit(limits, at)));
                prop_assert_eq!(ledger.overdrawn().any(|it| it == at), charged(&held, at) > limit(limits, at));
            }
        }
    }
}

#[test]
fn a_node_is_removed_when_nothing_needs_it_and_used_again() {
    let mut ledger = ledger();
    granted(&mut ledger, AB, 10);
    let count = ledger.node_count();
    assert!(!ledger.remove_node(AB), "bytes are charged to it");
    ledger.release(Charge::Reserved, AB, 10);
    assert!(ledger.remove_node(AB));
    assert_eq!(ledger.node_count(), count - 1);
    assert_eq!(ledger.add_node(A, 5), AB);
    assert_eq!((ledger.node_peak(AB), ledger.limit(AB), ledger.node_count()), (0, 5, count));
}
