//! The properties that `prove.py` proves of the arithmetic under `unsafe`, and traps that test the
//! prover.
//!
//! A property is a function of eight arbitrary words. It returns `None` if they do not meet its
//! precondition, and otherwise whether it holds. A panic, such as an overflow, counts as a
//! violation. The modules are the project's own source files.
#![allow(
    clippy::print_stdout,
    dead_code,
    unreachable_pub,
    unsafe_code,
    reason = "a program that includes files of libraries, and exports symbols for the prover"
)]

use std::alloc::Layout;
use std::hint::black_box;
use std::{env, panic, process};

use self::lanes::{BLOCK_BYTES, CHECKSUM_COPIES, LANES_MAX, Lanes, STRIPES_MAX, SUMS_BYTES};
use self::layout::{ClassLayout, HEADER_BYTES};
use self::sums::BudgetSums;
use self::sys::{PAGE_BYTES_MIN, REGION_ALIGN};

#[path = "../../../crates/tripod-memory/src/accounting/handle.rs"]
mod handle;
#[path = "../../../crates/tripod-memory/src/protected/lanes.rs"]
mod lanes;
#[path = "../../../crates/tripod-memory/src/accounting/layout.rs"]
mod layout;
#[path = "../../../crates/tripod-memory/src/accounting/classes/scale.rs"]
mod scale;
#[path = "../../../crates/tripod-memory/src/accounting/ledger/sums.rs"]
mod sums;
#[path = "../../../support/os/src/memory/geometry.rs"]
mod sys;
#[path = "../../../crates/tripod-memory/src/api/counting/tag.rs"]
mod tag;
#[path = "../../../crates/tripod-memory/src/accounting/arena/bits/words.rs"]
mod words;

type Inputs = [usize; 8];
type Property = fn(Inputs) -> Option<bool>;

const SIZE_MAX: usize = isize::MAX as usize;

/// The result of a property, as `prove.py` reads it from a register.
#[derive(Clone, Copy, Debug)]
#[repr(u8)]
enum Verdict {
    Violated = 0,
    Holds = 1,
    Excluded = 2,
}

fn assume(precondition: bool) -> Option<()> {
    precondition.then_some(())
}

/// An accepted page size. Each size takes a path of its own, so that the solver divides by a
/// constant.
fn page_size(bytes: usize) -> Option<usize> {
    let mut sizes = (0..usize::BITS).map(|bit| 1 << bit).filter(|&size| sys::is_page_size(size));
    sizes.find(|&size| black_box(bytes ^ size) == 0)
}

/// All addresses in the first 2 MiB of a region lead to the region, and to one aligned header in
/// its first page.
fn header_is_in_the_first_page([base, offset, ..]: Inputs) -> Option<bool> {
    assume(base.is_multiple_of(REGION_ALIGN) && offset < REGION_ALIGN)?;
    let header = layout::header_of(base + offset);
    Some(
        layout::region_of(base + offset) == base
            && header == layout::header_of(base)
            && header.is_multiple_of(HEADER_BYTES)
            && header - base <= PAGE_BYTES_MIN - HEADER_BYTES,
    )
}

/// A region for a size from 2 MiB has one slot. It begins after the header's page and ends inside
/// the mapping.
fn large_slots_are_inside([size, page_bytes, ..]: Inputs) -> Option<bool> {
    assume((REGION_ALIGN..=SIZE_MAX).contains(&size))?;
    let page_bytes = page_size(page_bytes)?;
    let layout = ClassLayout::of(page_bytes, size);
    Some(
        layout.slots() == 1
            && layout.slot_offset(0) == page_bytes
            && size <= layout.span_bytes
            && layout.span_offset(1) <= layout.region_bytes,
    )
}

/// The counting allocator asks for 4 more bytes if the standard library accepts that layout, and
/// otherwise for none.
fn tag_fits_a_layout([size, align, ..]: Inputs) -> Option<bool> {
    Layout::from_size_align(size, align).ok()?;
    let expected = Layout::from_size_align(size + size_of::<u32>(), align).ok();
    Some(tag::size_with_tag(size, align) == expected.map(|layout| layout.size()))
}

/// Entry, node, class and length come out of a handle as they went in, also after a change of the
/// length.
fn handle_keeps_its_fields([entry, node, class, len, new_len, ..]: Inputs) -> Option<bool> {
    let entry = u8::try_from(entry).ok()?;
    assume(node <= handle::NODE_MAX && class <= handle::NO_CLASS)?;
    assume(len <= handle::LEN_MAX && new_len <= handle::LEN_MAX)?;
    let fields =
        |word| (handle::entry(word), handle::node(word), handle::class(word), handle::len(word));
    let tag = handle::tag(entry, node);
    let packed = handle::pack(tag, class, len);
    Some(
        fields(tag) == (entry, node, 0, 0)
            && fields(packed) == (entry, node, class, len)
            && fields(handle::with_len(packed, new_len)) == (entry, node, class, new_len),
    )
}

/// No length is above the longest of its step, so a class that holds that one is never smaller than
/// the request. No length of a buffer is below the shortest of its step, so the search for its
/// class skips none.
fn length_is_within_its_step([len, ..]: Inputs) -> Option<bool> {
    assume((1..=SIZE_MAX).contains(&len))?;
    let step = scale::step(len);
    let is_above_shortest = len > handle::LEN_MAX || scale::shortest(step) <= len;
    Some(step < scale::STEPS && len <= scale::longest(step) && is_above_shortest)
}

/// The first mask of a range has exactly the bits before the rest, and the rest is shorter than the
/// range. By induction, all masks together cover exactly the range.
fn mask_covers_its_range([start, end, bit, ..]: Inputs) -> Option<bool> {
    let [start, end, bit] = [start as u32, end as u32, bit as u32];
    assume(start < end)?;
    let (word, mask, rest) = words::first_word(start, end);
    let (word_of_bit, at) = words::split(bit);
    let is_covered = word_of_bit == word && mask >> at & 1 == 1;
    Some(start < rest && rest <= end && is_covered == (start..rest).contains(&bit))
}

/// None of the ledger's three ways to charge a node makes a sum wrap, and a charge that has room
/// stays within the limit.
fn sums_never_wrap(inputs: Inputs) -> Option<bool> {
    let [limit, charged, reserved, bytes, of_reservation, removed, way, _] =
        inputs.map(|word| word as u64);
    assume(reserved <= charged && of_reservation <= bytes && removed <= reserved)?;
    let before = BudgetSums { charged, reserved, peak: charged, ..BudgetSums::new(limit) };
    let mut sums = before;
    let is_within_limit = match way {
        0 => {
            assume(bytes <= sums.room())?;
            sums.add(bytes, of_reservation);
            sums.excess() == before.excess()
        }
        1 => {
            sums.remove(removed, removed);
            assume(sums.can_replace(removed, bytes))?;
            sums.add(bytes, of_reservation);
            sums.excess() <= before.excess()
        }
        _ => {
            assume(bytes <= sums.countable())?;
            sums.add(bytes, of_reservation);
            true
        }
    };
    let is_consistent = sums.reserved <= sums.charged && sums.charged <= sums.peak;
    sums.remove(bytes, of_reservation);
    Some(is_within_limit && is_consistent && sums.charged <= charged)
}

/// Any number up to `max`. The solver multiplies much faster if it can see that the high bits are
/// zero.
fn up_to(max: usize, word: usize) -> Option<usize> {
    let number = black_box(word & (usize::MAX >> max.leading_zeros()));
    assume(number <= max).map(|()| number)
}

/// The layout of any protected pool, its numbers of stripes and lanes, and any stripe and lane of
/// it.
fn any_pool([stripes, lanes, stripe, lane, page_bytes, ..]: Inputs) -> Option<(Lanes, [usize; 4])> {
    let [stripes, stripe] = [up_to(STRIPES_MAX, stripes)?, up_to(STRIPES_MAX, stripe)?];
    let [lanes, lane] = [up_to(LANES_MAX, lanes)?, up_to(LANES_MAX, lane)?];
    assume(stripe < stripes && lane < lanes)?;
    let page_bytes = up_to(REGION_ALIGN, page_bytes).filter(|&bytes| sys::is_page_size(bytes))?;
    Some((Lanes::new(lanes, stripes, page_bytes), [stripes, lanes, stripe, lane]))
}

/// Each block is aligned, and ends before the next one begins. The last block ends before the first
/// checksum.
fn blocks_are_apart_and_inside(inputs: Inputs) -> Option<bool> {
    let (layout, [stripes, lanes, stripe, lane]) = any_pool(inputs)?;
    let next = if stripe + 1 < stripes {
        layout.block(stripe + 1, lane)
    } else if lane + 1 < lanes {
        layout.block(0, lane + 1)
    } else {
        layout.sums(0, 0)
    };
    let start = layout.block(stripe, lane);
    Some(start.is_multiple_of(BLOCK_BYTES) && start + BLOCK_BYTES <= next)
}

/// The numbers of the blocks rise from one block to the next, and stay below the number of all
/// blocks.
fn members_are_numbered_in_order(inputs: Inputs) -> Option<bool> {
    let (layout, [stripes, lanes, stripe, lane]) = any_pool(inputs)?;
    let next = if lane + 1 < lanes {
        layout.member(stripe, lane + 1)
    } else if stripe + 1 < stripes {
        layout.member(stripe + 1, 0)
    } else {
        layout.members()
    };
    Some(layout.member(stripe, lane) < next)
}

/// Each checksum is aligned, and ends before the next one begins. The last checksum ends inside the
/// mapping.
fn checksums_are_apart_and_inside(inputs: Inputs) -> Option<bool> {
    let (layout, _) = any_pool(inputs)?;
    let [.., copy, member] = inputs;
    let (copy, member) = (up_to(CHECKSUM_COPIES - 1, copy)?, up_to(u32::MAX as usize, member)?);
    assume(member < layout.members())?;
    let next = if member + 1 < layout.members() {
        layout.sums(copy, member + 1)
    } else if copy + 1 < CHECKSUM_COPIES {
        layout.sums(copy + 1, 0)
    } else {
        layout.len()
    };
    let start = layout.sums(copy, member);
    Some(start.is_multiple_of(8) && start + SUMS_BYTES <= next)
}

/// What is discarded of a block are whole pages within it.
fn whole_pages_are_inside([start, len, page_bytes, ..]: Inputs) -> Option<bool> {
    start.checked_add(len)?;
    let page_bytes = page_size(page_bytes)?;
    let (offset, whole) = sys::whole_pages(start, len, page_bytes);
    assume(whole > 0)?;
    let is_aligned =
        (start + offset).is_multiple_of(page_bytes) && whole.is_multiple_of(page_bytes);
    Some(is_aligned && offset + whole <= len)
}

/// On Unix, the region is aligned, and together with the pages that are cut off it is exactly the
/// mapping.
fn padded_region_is_inside([start, len, page_bytes, ..]: Inputs) -> Option<bool> {
    let page_bytes = page_size(page_bytes)?;
    assume(sys::is_mappable(len, page_bytes) && start.is_multiple_of(page_bytes))?;
    let mapped = sys::padded_len(len, page_bytes);
    start.checked_add(mapped)?;
    let (before, after) = sys::padding(start, page_bytes);
    let is_aligned =
        (start + before).is_multiple_of(REGION_ALIGN) && len.is_multiple_of(page_bytes);
    Some(is_aligned && before + len + after == mapped && mapped <= SIZE_MAX)
}

/// On Windows, the region is aligned, and has at least one page of the reservation on each side.
fn guarded_region_is_inside([start, len, ..]: Inputs) -> Option<bool> {
    assume(sys::is_mappable(len, PAGE_BYTES_MIN) && start.is_multiple_of(PAGE_BYTES_MIN))?;
    let reserved = sys::guarded_len(len);
    start.checked_add(reserved)?;
    let before = sys::guard_before(start);
    let is_guarded = before >= PAGE_BYTES_MIN && before + len + PAGE_BYTES_MIN <= reserved;
    Some((start + before).is_multiple_of(REGION_ALIGN) && is_guarded && reserved <= SIZE_MAX)
}

/// False for exactly one input.
fn trap_one_input([x, ..]: Inputs) -> Option<bool> {
    Some(x.wrapping_mul(1_000_003) != 1)
}

/// False because the addition can overflow.
fn trap_overflow([x, y, ..]: Inputs) -> Option<bool> {
    Some(black_box(x + y) >= x)
}

/// False for the first number that a conversion to floating point rounds down, and for larger ones.
fn trap_rounding([x, ..]: Inputs) -> Option<bool> {
    assume(x <= (1 << 53) + 1)?;
    Some(
        black_box(x.cast_signed() as f64).to_bits() != ((1_u64 << 53) as f64).to_bits()
            || x == 1 << 53,
    )
}

/// No input meets the precondition.
fn trap_no_input([x, ..]: Inputs) -> Option<bool> {
    assume(black_box(x) != x)?;
    Some(true)
}

/// The prover would see only some entries of the table.
fn trap_table([x, ..]: Inputs) -> Option<bool> {
    Some(black_box([true; 256])[x % 256])
}

/// The prover cannot follow a jump to an arbitrary address.
fn trap_lost_path([x, ..]: Inputs) -> Option<bool> {
    assume(x != 0)?;
    // SAFETY: only the prover looks at this function, and it finds no input to try on the
    // processor.
    let function = unsafe { std::mem::transmute::<usize, fn() -> bool>(x) };
    Some(function())
}

/// True, but only by showing that 2^61 - 1 is prime.
fn trap_timeout([x, y, ..]: Inputs) -> Option<bool> {
    assume(x > 1 && y > 1)?;
    Some(x.checked_mul(y)? != (1 << 61) - 1)
}

/// Exports each property as the symbol `prove_<name>`, and lists them for `main`.
macro_rules! export {
    ($($name:ident,)*) => {
        const PROPERTIES: &[(&str, Property)] = &[$((stringify!($name), $name)),*];
        $(const _: () = {
            #[unsafe(export_name = concat!("prove_", stringify!($name)))]
            extern "C" fn exported(inputs: &Inputs) -> Verdict {
                verdict($name, *inputs)
            }
            #[used]
            static KEPT: extern "C" fn(&Inputs) -> Verdict = exported;
        };)*
    };
}

export! {
    header_is_in_the_first_page,
    large_slots_are_inside,
    tag_fits_a_layout,
    handle_keeps_its_fields,
    length_is_within_its_step,
    mask_covers_its_range,
    sums_never_wrap,
    blocks_are_apart_and_inside,
    members_are_numbered_in_order,
    checksums_are_apart_and_inside,
    whole_pages_are_inside,
    padded_region_is_inside,
    guarded_region_is_inside,
    trap_one_input,
    trap_overflow,
    trap_rounding,
    trap_no_input,
    trap_table,
    trap_lost_path,
    trap_timeout,
}

fn verdict(property: Property, inputs: Inputs) -> Verdict {
    match property(inputs) {
        Some(true) => Verdict::Holds,
        Some(false) => Verdict::Violated,
        None => Verdict::Excluded,
    }
}

/// Without arguments, lists the properties. With a name and eight numbers, runs that property on
/// the processor.
fn main() {
    let arguments: Vec<String> = env::args().skip(1).collect();
    let [wanted, numbers @ ..] = &arguments[..] else {
        return PROPERTIES.iter().for_each(|(name, _)| println!("{name}"));
    };
    let (_, property) = PROPERTIES.iter().find(|(name, _)| name == wanted).expect("a property");
    let inputs = std::array::from_fn(|index| numbers[index].parse().expect("a number"));
    panic::set_hook(Box::new(|_| {
        println!("{:?}", Verdict::Violated);
        process::exit(0);
    }));
    println!("{:?}", verdict(*property, inputs));
}
