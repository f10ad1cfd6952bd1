//! Catches panics of user code: futures, destructors and results.
//!
//! A caught panic contains its message but not its location, which only the panic hook knows. So
//! the first scheduler installs a hook that records the location while the thread polls a task, and
//! then calls the previous hook.

use std::any::Any;
use std::cell::RefCell;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Once;

use crate::reports::error::TaskError;

thread_local! {
    static LOCATION: RefCell<Option<String>> = const { RefCell::new(None) };
}

/// The message and location of a panic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Panic {
    pub(crate) message: String,
    /// File, line and column; `None` for a panic outside of a task's poll, or if another hook has
    /// replaced ours.
    pub(crate) location: Option<String>,
}

impl Panic {
    pub(crate) fn log(&self, what: &str) {
        let Self { message, location } = self;
        tracing::error!(what, message, location, "a destructor or a waker panicked");
    }
}

/// Records the locations of panics from now on.
pub(crate) fn record_locations() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let next = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |info| {
            if crate::engine::current::is_any() {
                let place = info.location().map(ToString::to_string);
                // This fails on a thread that is ending, and the location is then lost.
                let _ = LOCATION.try_with(|noted| *noted.borrow_mut() = place);
            }
            next(info);
        }));
    });
}

/// Runs `code`, and returns its panic if it panics.
///
/// After a panic the caller must only drop what `code` has borrowed.
#[inline]
pub(crate) fn catch<R>(code: impl FnOnce() -> R) -> Result<R, Panic> {
    catch_unwind(AssertUnwindSafe(code)).map_err(caught)
}

#[cold]
fn caught(payload: Box<dyn Any + Send>) -> Panic {
    let location = LOCATION.try_with(|place| place.borrow_mut().take()).ok().flatten();
    Panic { message: message(payload), location }
}

/// Drops `value`, and logs a panic of its destructor.
pub(crate) fn drop_quietly<V>(value: V, what: &str) {
    if let Err(panic) = catch(|| drop(value)) {
        panic.log(what);
    }
}

fn message(payload: Box<dyn Any + Send>) -> String {
    let text = match (payload.downcast_ref::<&str>(), payload.downcast_ref::<String>()) {
        (Some(text), _) => (*text).to_owned(),
        (_, Some(text)) => text.clone(),
        _ => "the panic carries no text".to_owned(),
    };
    // The destructor of the payload may panic too. The payload of that panic is leaked, because its
    // destructor could panic again.
    if let Err(second) = catch_unwind(AssertUnwindSafe(|| drop(payload))) {
        std::mem::forget(second);
    }
    text
}

impl From<Panic> for TaskError {
    fn from(panic: Panic) -> Self {
        Self::Panicked { message: panic.message, location: panic.location }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct PanicsOnDrop;

    impl Drop for PanicsOnDrop {
        fn drop(&mut self) {
            panic!("dropped");
        }
    }

    fn caught(code: impl FnOnce()) -> String {
        catch(code).expect_err("it panics").message
    }

    #[test]
    fn a_panic_is_answered_with_its_message() {
        assert_eq!(catch(|| 7), Ok(7));
        assert_eq!(caught(|| panic!("plain")), "plain");
        assert_eq!(caught(|| panic!("number {}", 7)), "number 7");
    }

    #[test]
    fn destructors_that_panic_go_no_further_even_that_of_the_payload() {
        drop_quietly(PanicsOnDrop, "a value");
        assert_eq!(caught(|| std::panic::panic_any(PanicsOnDrop)), "the panic carries no text");
    }
}
