//! Tells whether a value of any type is an `Err`.
//!
//! A task may return any type, and stable Rust has no bound that treats `Result` differently from
//! all other types. So the compiler's name of the type is compared with its name of `Result`, and
//! the value's discriminant with that of `Err`. Both come from the compiler that builds the
//! program, so nothing depends on how it spells or numbers them. `std::any::try_as_dyn` can replace
//! this module once it is stable.

use std::any::type_name;
use std::hash::{Hash, Hasher};
use std::mem::discriminant;

/// Whether `value` is the `Err` of a `Result`.
#[inline]
pub(crate) fn is_err<T>(value: &T) -> bool {
    is_result::<T>() && variant_of(value) == variant_of(&Err::<(), ()>(()))
}

/// Whether collecting `value` into a `C` ends the collection: an `Err` into a `Result`, or a `None`
/// into an `Option`.
pub(crate) fn ends_collection<C, T>(value: &T) -> bool {
    let is_none = is_option::<T>() && variant_of(value) == variant_of(&None::<()>);
    (is_result::<C>() && is_err(value)) || (is_option::<C>() && is_none)
}

#[inline]
fn is_result<T>() -> bool {
    is_instance::<T, Result<(), ()>>()
}

fn is_option<T>() -> bool {
    is_instance::<T, Option<()>>()
}

/// Whether `T` is the generic type `Known` with any parameters.
#[inline]
fn is_instance<T, Known>() -> bool {
    let known = type_name::<Known>().as_bytes();
    let parameters = known.iter().position(|byte| *byte == b'<').expect("the type is generic");
    type_name::<T>().as_bytes().starts_with(&known[..=parameters])
}

/// A number that is the same for the variants of the same index in any two enums.
#[inline]
fn variant_of<T>(value: &T) -> u64 {
    struct Sum(u64);
    impl Hasher for Sum {
        #[inline]
        fn finish(&self) -> u64 {
            self.0
        }

        #[inline]
        fn write(&mut self, bytes: &[u8]) {
            self.0 += bytes.iter().map(|byte| u64::from(*byte)).sum::<u64>();
        }
    }
    let mut sum = Sum(0);
    discriminant(value).hash(&mut sum);
    sum.finish()
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::num::NonZeroU8;
    use std::ops::ControlFlow;

    use super::*;

    #[test]
    fn an_err_is_found_whatever_the_layout_of_its_result() {
        fn check<T, E>(value: T, error: E) {
            assert!(!is_err(&Ok::<T, E>(value)) && is_err(&Err::<T, E>(error)));
        }
        check((), ());
        check(NonZeroU8::MIN, ());
        check((), Box::new(7));
        check(String::new(), std::io::Error::other("broken"));
        check(Err::<(), u8>(1), [0_u64; 9]);
        assert!(is_err(&Err::<Infallible, u8>(0)) && !is_err(&Ok::<u8, Infallible>(1)));
    }

    #[test]
    fn no_other_type_passes_for_a_result() {
        enum Result<T> {
            _First,
            Second(T),
        }
        assert!(!is_err(&Result::Second(1)) && !is_err(&ControlFlow::<u8>::Break(1)));
        assert!(!is_err(&Some(Err::<(), ()>(()))) && !is_err(&1_u8) && !is_err(&()));
    }

    #[test]
    fn only_a_result_or_an_option_stops_collecting() {
        let (error, none) = (Err::<u8, u8>(1), None::<u8>);
        assert!(ends_collection::<Result<Vec<u8>, u8>, _>(&error));
        assert!(ends_collection::<Option<Vec<u8>>, _>(&none));
        assert!(!ends_collection::<Option<Vec<u8>>, _>(&Some(1_u8)));
        assert!(!ends_collection::<Vec<Result<u8, u8>>, _>(&error));
        assert!(!ends_collection::<Vec<Option<u8>>, _>(&none));
    }
}
