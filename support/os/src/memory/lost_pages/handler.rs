//! The handler for SIGBUS. It makes only system calls, which need no locks and no heap of the
//! process.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::{io, ptr};

use super::{WATCHED, Watched};
use crate::memory::page_bytes;

impl Watched {
    /// Replaces a lost page with an empty one; false if it does not belong to this pool.
    fn replace(&self, page: usize) -> bool {
        if !(self.start..self.end).contains(&page) || !put_empty_page(page) {
            return false;
        }
        // Two threads may have found the lost page at the same time.
        let note = |place: &AtomicUsize| {
            let noted = place.compare_exchange(0, page, Ordering::Relaxed, Ordering::Relaxed);
            noted.map_or_else(|other| other == page, |_| true)
        };
        self.replaced.iter().any(note);
        true
    }
}

/// The action for SIGBUS that the process had before.
static PREVIOUS: OnceLock<libc::sigaction> = OnceLock::new();

pub(super) fn install() -> io::Result<()> {
    static INSTALLED: OnceLock<Result<(), i32>> = OnceLock::new();
    let installed = INSTALLED.get_or_init(|| {
        let previous = exchange(None).map_err(|error| error.raw_os_error().unwrap_or(0))?;
        PREVIOUS.get_or_init(|| previous);
        let handler: extern "C" fn(i32, *mut libc::siginfo_t, *mut libc::c_void) = on_lost_page;
        // SAFETY: all zeroes are a valid value: no flags and an empty mask.
        let mut own: libc::sigaction = unsafe { std::mem::zeroed() };
        own.sa_sigaction = handler as usize;
        own.sa_flags = libc::SA_SIGINFO | libc::SA_ONSTACK;
        exchange(Some(&own)).map_err(|error| error.raw_os_error().unwrap_or(0))?;
        Ok(())
    });
    installed.map_err(io::Error::from_raw_os_error)
}

/// Sets the action for SIGBUS, or only reads it; returns the previous one.
fn exchange(new: Option<&libc::sigaction>) -> io::Result<libc::sigaction> {
    // SAFETY: all zeroes are a valid value.
    let mut old: libc::sigaction = unsafe { std::mem::zeroed() };
    let new = new.map_or(ptr::null(), ptr::from_ref);
    // SAFETY: the pointers are null or point to live values, and the new handler follows the rules
    // for signal handlers.
    let result = unsafe { libc::sigaction(libc::SIGBUS, new, &raw mut old) };
    if result == 0 { Ok(old) } else { Err(io::Error::last_os_error()) }
}

extern "C" fn on_lost_page(signal: i32, info: *mut libc::siginfo_t, context: *mut libc::c_void) {
    // SAFETY: the system passes a live value, and a SIGBUS has an address.
    let (code, address) = unsafe { ((*info).si_code, (*info).si_addr().addr()) };
    let watched = WATCHED.with(|watched| watched.load(Ordering::Relaxed));
    // SAFETY: it is null, or borrowed by a `Watch` of this thread.
    let watched = unsafe { watched.as_ref() };
    let is_lost = matches!(code, libc::BUS_ADRERR | libc::BUS_MCEERR_AR);
    let page = address & !(page_bytes() - 1);
    if !(is_lost && watched.is_some_and(|watched| watched.replace(page))) {
        pass_on(signal, info, context);
    }
}

/// Maps new memory over a lost page. The kernel does not reuse the lost one.
fn put_empty_page(page: usize) -> bool {
    let at = ptr::without_provenance_mut::<libc::c_void>(page);
    let flags = libc::MAP_PRIVATE | libc::MAP_ANONYMOUS | libc::MAP_FIXED;
    let protection = libc::PROT_READ | libc::PROT_WRITE;
    // SAFETY: the page belongs to a pool from which the interrupted thread copies, and its contents
    // are lost. No thread borrows it, because in such a pool all of them copy. The block cannot
    // have been rewritten since, because writers wait until this thread has read it. Other stripes
    // may lose a block or checksums that were written meanwhile, which parity or the two other
    // copies restore.
    unsafe { libc::mmap(at, page_bytes(), protection, flags, -1, 0) == at }
}

/// Does what would have happened without this handler.
///
/// A thread that has touched a lost page touches it again when the handler returns, and the
/// restored action then applies. A signal from elsewhere is not raised again, so this handler stays
/// installed and calls the previous one. The standard library's handler, for example, would remove
/// itself and all others.
fn pass_on(signal: i32, info: *mut libc::siginfo_t, context: *mut libc::c_void) {
    let Some(previous) = PREVIOUS.get() else { return };
    // SAFETY: the system has passed a live value.
    let code = unsafe { (*info).si_code };
    let is_touch = code > 0 && code != libc::BUS_MCEERR_AO;
    match previous.sa_sigaction {
        libc::SIG_DFL | libc::SIG_IGN if is_touch => drop(exchange(Some(previous))),
        libc::SIG_DFL if code <= 0 => {
            drop(exchange(Some(previous)));
            // SAFETY: the call has no preconditions. The signal is delivered when the handler
            // returns, and ends the process.
            unsafe { libc::raise(signal) };
        }
        // The machine has reported a lost page that was not touched yet.
        libc::SIG_DFL | libc::SIG_IGN => {}
        handler => {
            let current = exchange(None);
            if previous.sa_flags & libc::SA_RESETHAND != 0 {
                let mut default = *previous;
                default.sa_sigaction = libc::SIG_DFL;
                drop(exchange(Some(&default)));
            }
            call(handler, previous.sa_flags, (signal, info, context));
            // A handler that has raised the signal again wants the action that it has left.
            if !is_touch
                && !is_pending(signal)
                && let Ok(current) = current
            {
                drop(exchange(Some(&current)));
            }
        }
    }
}

fn is_pending(signal: i32) -> bool {
    // SAFETY: all zeroes are a valid value.
    let mut pending: libc::sigset_t = unsafe { std::mem::zeroed() };
    // SAFETY: the call writes to the set that is passed.
    unsafe { libc::sigpending(&raw mut pending) };
    // SAFETY: the call reads the set that is passed.
    unsafe { libc::sigismember(&raw const pending, signal) == 1 }
}

type Arguments = (i32, *mut libc::siginfo_t, *mut libc::c_void);

fn call(handler: usize, flags: i32, (signal, info, context): Arguments) {
    if flags & libc::SA_SIGINFO != 0 {
        type Handler = extern "C" fn(i32, *mut libc::siginfo_t, *mut libc::c_void);
        // SAFETY: with this flag, the address is that of a function of this type.
        let handler = unsafe { std::mem::transmute::<usize, Handler>(handler) };
        handler(signal, info, context);
    } else {
        // SAFETY: without the flag, the function takes only the signal number.
        let handler = unsafe { std::mem::transmute::<usize, extern "C" fn(i32)>(handler) };
        handler(signal);
    }
}
