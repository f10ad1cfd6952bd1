//! Counts the heap by account, for programs that want to know which of their tasks or parts uses
//! how much.
//!
//! [`CountingAllocator`] wraps another allocator, and puts a tag of four bytes behind each
//! allocation. The tag names the account that was active at the allocation, so freeing the memory
//! on any thread credits the right account. There are two kinds of account:
//!
//! - an [`AllocationAccount`] is a static that the program enters by hand. Each change is an atomic
//!   addition ([`tally`]);
//! - a [`HeapAccount`](heap::HeapAccount) belongs to a task. Each thread sums up its changes
//!   without atomics ([`thread`]), and passes them on in batches.
//!
//! # Limits
//! The allocator counts the requested bytes, without tags and without the rounding of the inner
//! allocator. Except in an `AllocationAccount`, an allocation counts as at least 32 bytes. Memory
//! that is allocated outside of any account has [one sum](outside) for the process. A thread does
//! not inherit the account of the thread that spawned it. Atomics and locks come from the standard
//! library even under loom, because loom's cannot be used in statics.

mod allocator;
mod brake;
mod charge;
mod free_tags;
pub mod heap;
mod outside;
mod pages;
mod sum;
mod table;
mod tag;
mod tally;
#[cfg(test)]
mod tests;
mod thread;

use std::fmt;
use std::marker::PhantomData;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, Ordering};

pub use self::allocator::CountingAllocator;
pub use self::charge::AccountCharge;
use self::table::ChunkedArray;
use self::tally::Tally;

/// Set in the tag of an [`AllocationAccount`]. The other bits are its index in [`STATIC_ACCOUNTS`].
const STATIC: u32 = 1 << 31;
/// The tag of memory that belongs to no account. It counts only in the sum of the heap outside of
/// accounts.
const UNCOUNTED: u32 = 0;

static STATIC_ACCOUNTS: ChunkedArray<OnceLock<&'static AllocationAccount>> = ChunkedArray::new();

/// The sums of the static account with this tag.
fn tally_of(tag: u32) -> Option<&'static Tally> {
    Some(&STATIC_ACCOUNTS.get(tag & !STATIC)?.get()?.tally)
}

/// An account for allocations, for instance those of a parser or a cache.
///
/// It counts memory from its allocation, on threads that have [entered](Self::enter) the account,
/// until it is freed. This requires an installed [`CountingAllocator`]. Within a task, such memory
/// does not count towards the task's own heap.
///
/// An account must be a static, because memory that was allocated under it may be freed at any
/// later time. It takes 2 KiB, since threads count in separate cache lines.
///
/// # Examples
/// See [`CountingAllocator`] for a complete program.
/// ```
/// # use tripod_memory::AllocationAccount;
/// static PARSER: AllocationAccount = AllocationAccount::new("parser");
/// assert_eq!((PARSER.name(), PARSER.bytes()), ("parser", 0));
/// ```
pub struct AllocationAccount {
    name: &'static str,
    /// The tag that marks this account's allocations. It is assigned when the account is first
    /// entered.
    tag: OnceLock<u32>,
    tally: Tally,
}

impl AllocationAccount {
    /// Creates an account.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::AllocationAccount;
    /// static PARSER: AllocationAccount = AllocationAccount::new("parser");
    /// assert_eq!((PARSER.allocations(), PARSER.peak_bytes()), (0, 0));
    /// ```
    pub const fn new(name: &'static str) -> Self {
        Self { name, tag: OnceLock::new(), tally: Tally::new() }
    }

    /// Returns the account's name.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::AllocationAccount;
    /// static PARSER: AllocationAccount = AllocationAccount::new("parser");
    /// assert_eq!(PARSER.name(), "parser");
    /// ```
    pub fn name(&self) -> &'static str {
        self.name
    }

    /// Counts the calling thread's allocations to this account until the scope is dropped; after
    /// that, to the previous account, if any.
    ///
    /// Scopes nest, and must be dropped in reverse order, as Rust does by default. A scope stays on
    /// its thread, so it cannot be held across an `await` in a task that moves between threads:
    /// enter the account in each poll.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::AllocationAccount;
    /// static PARSER: AllocationAccount = AllocationAccount::new("parser");
    /// static NAMES: AllocationAccount = AllocationAccount::new("names");
    ///
    /// let _parser = PARSER.enter();
    /// let tree: Vec<u32> = Vec::with_capacity(100); // counts to `parser`
    /// {
    ///     let _names = NAMES.enter();
    ///     let name = String::from("a name"); // counts to `names`
    ///     # drop(name);
    /// }
    /// let more = tree.clone(); // counts to `parser`
    /// # drop(more);
    /// ```
    pub fn enter(&'static self) -> AllocationScope {
        static ENTERED_ACCOUNTS: AtomicU32 = AtomicU32::new(0);
        let tag = self.tag.get_or_init(|| {
            let index = ENTERED_ACCOUNTS.fetch_add(1, Ordering::Relaxed);
            thread::outside_of_accounts(|| STATIC_ACCOUNTS.get_or_add(index).get_or_init(|| self));
            STATIC | index
        });
        AllocationScope { before: thread::enter_static(*tag), on_this_thread: PhantomData }
    }

    /// Returns the bytes that are currently allocated, as requested.
    ///
    /// Exact while no other thread allocates; otherwise each such thread may add an error of a few
    /// KiB.
    ///
    /// # Examples
    /// ```standalone_crate
    /// use tripod_memory::{AllocationAccount, CountingAllocator};
    ///
    /// #[global_allocator]
    /// static ALLOCATOR: CountingAllocator = CountingAllocator::new();
    ///
    /// static PARSER: AllocationAccount = AllocationAccount::new("parser");
    ///
    /// fn main() {
    ///     let scope = PARSER.enter();
    ///     let words = vec![0_u64; 1000];
    ///     drop(scope);
    ///     assert_eq!(PARSER.bytes(), 8000);
    ///     drop(words);
    ///     assert_eq!(PARSER.bytes(), 0);
    /// }
    /// ```
    pub fn bytes(&self) -> u64 {
        self.tally.bytes()
    }

    /// Returns the highest number of bytes that were allocated at the same time.
    ///
    /// Exact for one thread. With several threads, the error is up to 4 KiB for each thread and
    /// 64 KiB in total.
    ///
    /// # Examples
    /// ```standalone_crate
    /// use tripod_memory::{AllocationAccount, CountingAllocator};
    ///
    /// #[global_allocator]
    /// static ALLOCATOR: CountingAllocator = CountingAllocator::new();
    ///
    /// static PARSER: AllocationAccount = AllocationAccount::new("parser");
    ///
    /// fn main() {
    ///     let scope = PARSER.enter();
    ///     drop(vec![0_u64; 1000]);
    ///     drop(vec![0_u64; 10]);
    ///     drop(scope);
    ///     assert_eq!(PARSER.peak_bytes(), 8000);
    /// }
    /// ```
    pub fn peak_bytes(&self) -> u64 {
        self.tally.peak_bytes()
    }

    /// Returns how many allocations have been made so far, including freed ones. Resizing does not
    /// count.
    ///
    /// # Examples
    /// ```standalone_crate
    /// use tripod_memory::{AllocationAccount, CountingAllocator};
    ///
    /// #[global_allocator]
    /// static ALLOCATOR: CountingAllocator = CountingAllocator::new();
    ///
    /// static PARSER: AllocationAccount = AllocationAccount::new("parser");
    ///
    /// fn main() {
    ///     let scope = PARSER.enter();
    ///     drop(vec![0_u64; 1000]);
    ///     drop(vec![0_u64; 10]);
    ///     drop(scope);
    ///     assert_eq!(PARSER.allocations(), 2);
    /// }
    /// ```
    pub fn allocations(&self) -> u64 {
        self.tally.allocations()
    }
}

impl fmt::Debug for AllocationAccount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AllocationAccount")
            .field("name", &self.name)
            .field("bytes", &self.bytes())
            .field("peak_bytes", &self.peak_bytes())
            .field("allocations", &self.allocations())
            .finish()
    }
}

/// Counts the thread's allocations to an account while it exists; comes from
/// [`AllocationAccount::enter`].
///
/// The scope is not [`Send`].
/// # Examples
/// See [`AllocationAccount::enter`]. It cannot leave its thread:
/// ```compile_fail,E0277
/// # use tripod_memory::AllocationAccount;
/// static PARSER: AllocationAccount = AllocationAccount::new("parser");
/// let scope = PARSER.enter();
/// std::thread::spawn(move || drop(scope));
/// ```
#[derive(Debug)]
#[must_use = "allocations count to the account only while the scope lives"]
pub struct AllocationScope {
    before: u32,
    /// The scope changes thread-local state, so it is not [`Send`].
    on_this_thread: PhantomData<*const ()>,
}

impl Drop for AllocationScope {
    fn drop(&mut self) {
        thread::enter_static(self.before);
    }
}
