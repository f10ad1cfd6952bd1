use super::*;
use crate::MemoryManager;
use crate::sys::{self, REGION_ALIGN};

#[test]
fn a_header_is_found_from_the_first_and_the_last_possible_slot() {
    let memory = MemoryManager::builder().background_collection(false).build().unwrap();
    let base = sys::map(REGION_ALIGN).unwrap();
    // SAFETY: the mapping is new.
    unsafe { RegionHeader::new(memory.root().engine(), 7, 1536).write(base) };
    for offset in [sys::page_bytes(), REGION_ALIGN - 1] {
        // SAFETY: the offset is within the mapping.
        let slot = unsafe { base.add(offset) };
        // SAFETY: the region has a header, and stays mapped.
        let header = unsafe { RegionHeader::of(slot) };
        assert_eq!((header.region, header.capacity, RegionHeader::base(slot)), (7, 1536, base));
    }
    // SAFETY: nothing refers to the mapping any more.
    unsafe { sys::unmap(base, REGION_ALIGN) };
}
