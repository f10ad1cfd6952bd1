//! Mappings, compared with what the kernel reports of them.

use std::ptr::NonNull;
use std::slice;

use super::*;

/// A mapping that only the test uses.
struct Mapping(NonNull<u8>, usize);

impl Mapping {
    fn new(len: usize) -> Self {
        Self(map(len).unwrap(), len)
    }

    fn bytes(&mut self) -> &mut [u8] {
        // SAFETY: the mapping is zeroed or written, and borrowed through `self`.
        unsafe { slice::from_raw_parts_mut(self.0.as_ptr(), self.1) }
    }

    fn at(&self, offset: usize) -> NonNull<u8> {
        assert!(offset < self.1);
        // SAFETY: checked above.
        unsafe { self.0.add(offset) }
    }
}

impl Drop for Mapping {
    fn drop(&mut self) {
        // SAFETY: it came from `map`, and `bytes` borrows from the value that is dropped here.
        unsafe { unmap(self.0, self.1) }
    }
}

#[test]
fn mappings_are_aligned_zeroed_and_writable_to_the_last_byte() {
    for len in [page_bytes(), REGION_ALIGN, REGION_ALIGN + page_bytes(), 3 * REGION_ALIGN] {
        let mut mapping = Mapping::new(len);
        assert_eq!(mapping.0.addr().get() % REGION_ALIGN, 0);
        let bytes = mapping.bytes();
        assert_eq!((bytes[0], bytes[len / 2], bytes[len - 1]), (0, 0, 0));
        bytes[len - 1] = 7;
    }
}

#[test]
fn impossible_lengths_are_refused() {
    for len in [0, 1, page_bytes() + 1, 1 << 50, (1 << 63) - page_bytes(), 1 << 63] {
        assert_eq!(map(len), None, "{len}");
    }
}

#[test]
fn discarded_pages_read_zero_and_their_neighbours_stay() {
    let mut mapping = Mapping::new(REGION_ALIGN);
    mapping.bytes()[..4 * page_bytes()].fill(9);
    // SAFETY: nothing else uses the mapping.
    assert!(unsafe { discard(mapping.at(page_bytes()), 2 * page_bytes()) });
    let firsts: Vec<u8> = mapping.bytes().iter().step_by(page_bytes()).copied().collect();
    assert_eq!(firsts[..5], [9, 0, 0, 9, 0]);
}

#[test]
#[cfg(not(miri))]
fn touched_pages_are_resident_until_they_are_discarded() {
    let mut mapping = Mapping::new(3 * REGION_ALIGN);
    mapping.bytes().fill(1);
    assert_eq!(resident_bytes(mapping.0, mapping.1), Some(3 * REGION_ALIGN as u64));
    // SAFETY: nothing else uses the mapping.
    assert!(unsafe { discard(mapping.at(REGION_ALIGN), 2 * REGION_ALIGN) });
    assert_eq!(resident_bytes(mapping.0, mapping.1), Some(REGION_ALIGN as u64));
}

#[cfg(all(target_os = "linux", not(miri)))]
mod with_a_kernel {
    use std::process::Command;

    use tripod_testing::skip;

    use super::*;

    #[test]
    fn the_page_size_is_the_systems() {
        // SAFETY: the call has no preconditions.
        let page = unsafe { libc::sysconf(libc::_SC_PAGESIZE) };
        assert_eq!(usize::try_from(page), Ok(page_bytes()));
    }

    fn resident_pages(mapping: &Mapping) -> usize {
        let mut pages = vec![0_u8; mapping.1 / page_bytes()];
        // SAFETY: the vector has a byte for every page of the range.
        let result =
            unsafe { libc::mincore(mapping.0.as_ptr().cast(), mapping.1, pages.as_mut_ptr()) };
        assert_eq!(result, 0);
        pages.iter().filter(|&&page| page & 1 == 1).count()
    }

    #[test]
    fn a_touch_makes_one_page_resident_and_a_discard_none() {
        let mut mapping = Mapping::new(2 * REGION_ALIGN);
        assert_eq!(resident_pages(&mapping), 0);
        mapping.bytes()[REGION_ALIGN] = 1;
        mapping.bytes()[0] = 1;
        assert_eq!(resident_pages(&mapping), 2);
        assert_eq!(resident_bytes(mapping.0, mapping.1), Some(2 * page_bytes() as u64));
        // SAFETY: nothing else uses the mapping.
        assert!(unsafe { discard(mapping.0, mapping.1) });
        assert_eq!(resident_pages(&mapping), 0);
    }

    #[test]
    fn locked_pages_are_discarded_too() {
        let mut mapping = Mapping::new(REGION_ALIGN);
        // SAFETY: the range is mapped; locking changes no contents.
        let locked = unsafe { libc::mlock(mapping.0.as_ptr().cast(), page_bytes()) };
        if locked != 0 {
            return skip("the right to lock one page (ulimit -l)");
        }
        mapping.bytes()[..page_bytes()].fill(9);
        // SAFETY: nothing else uses the mapping.
        let given_back = unsafe { discard(mapping.0, page_bytes()) };
        if given_back {
            assert_eq!(resident_pages(&mapping), 0);
        } else {
            skip("kernel support for discarding locked pages");
        }
        assert!(mapping.bytes()[..page_bytes()].iter().all(|&byte| byte == 0));
    }

    #[test]
    fn collapsed_ranges_keep_their_contents_and_are_resident_throughout() {
        let mut mapping = Mapping::new(REGION_ALIGN);
        mapping.bytes()[5 * page_bytes()] = 9;
        // SAFETY: nothing else uses the mapping.
        let collapsed = unsafe { collapse(mapping.0, REGION_ALIGN) };
        assert_eq!(mapping.bytes()[5 * page_bytes()], 9);
        if !collapsed {
            if !crate::portable::is_selected() {
                skip("kernel support for huge pages");
            }
            return;
        }
        assert_eq!(resident_pages(&mapping), REGION_ALIGN / page_bytes());
        // Discarded memory comes back in small pages.
        // SAFETY: as above.
        assert!(unsafe { discard(mapping.0, REGION_ALIGN) });
        mapping.bytes()[0] = 1;
        assert_eq!(resident_pages(&mapping), 1);
    }

    #[test]
    fn preferring_huge_pages_keeps_the_contents() {
        let mut mapping = Mapping::new(REGION_ALIGN);
        mapping.bytes()[0] = 9;
        // SAFETY: nothing else uses the mapping.
        unsafe { prefer_huge(mapping.0, mapping.1) };
        mapping.bytes()[page_bytes()] = 8;
        assert_eq!((mapping.bytes()[0], mapping.bytes()[page_bytes()]), (9, 8));
    }

    #[test]
    fn the_barrier_works_where_it_is_registered() {
        let registered = register_barrier();
        assert_eq!(registered, register_barrier());
        if registered {
            heavy_barrier();
        } else if !crate::portable::is_selected() {
            skip("kernel support for membarrier");
        }
    }

    /// The limit applies to the whole process, so this test runs itself in a child with a limit.
    #[test]
    fn a_limit_on_address_space_refuses_and_leaks_nothing() {
        const INNER: &str = "TRIPOD_TEST_ADDRESS_SPACE";
        if std::env::var_os(INNER).is_none() {
            let name = std::thread::current().name().unwrap().to_owned();
            let status = Command::new(std::env::current_exe().unwrap())
                .args(["--exact", &name])
                .env(INNER, "1")
                .status();
            assert!(status.unwrap().success());
            return;
        }
        let statm = std::fs::read_to_string("/proc/self/statm").unwrap();
        let pages: u64 = statm.split(' ').next().unwrap().parse().unwrap();
        let most = pages * page_bytes() as u64 + (64 << 20);
        let limit = libc::rlimit { rlim_cur: most, rlim_max: most };
        // SAFETY: the pointer is to a live value.
        assert_eq!(unsafe { libc::setrlimit(libc::RLIMIT_AS, &limit) }, 0);
        for _ in 0..1000 {
            assert_eq!(map(128 << 20), None);
            drop(Mapping::new(REGION_ALIGN));
        }
    }
}
