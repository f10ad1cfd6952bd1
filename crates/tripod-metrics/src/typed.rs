//! Families whose labels are a type, so that series are found by index instead of by text.
//!
//! The macro for such types is declarative, so that no program has to compile a procedural macro.

use std::sync::OnceLock;

use crate::family::Family;
use crate::metric::Metric;
use crate::sync::Arc;

/// The maximum number of label sets of a type, because each has a preallocated place.
const LABEL_SETS_MAX: usize = 1 << 16;

/// A type with a fixed number of values, each with a text; see [`label_enum!`](crate::label_enum).
pub trait LabelValue: Copy {
    /// The number of values.
    const CARDINALITY: usize;
    /// The index of this value, less than [`CARDINALITY`](Self::CARDINALITY).
    fn index(self) -> usize;
    /// The text of this value.
    fn text(self) -> &'static str;
}

impl LabelValue for bool {
    const CARDINALITY: usize = 2;

    fn index(self) -> usize {
        usize::from(self)
    }

    fn text(self) -> &'static str {
        if self { "true" } else { "false" }
    }
}

/// A type whose fields are the labels of a family; see [`label_set!`](crate::label_set).
pub trait LabelSet {
    /// The names, in the order of the fields.
    const NAMES: &'static [&'static str];
    /// The number of label sets: the product over the fields, at most 65,536.
    const CARDINALITY: usize;
    /// The index of this label set, less than [`CARDINALITY`](Self::CARDINALITY).
    fn index(&self) -> usize;
    /// The texts of the values, in the order of the names.
    fn texts(&self) -> Vec<&'static str>;
}

/// Declares an enum whose variants are the values of a label.
///
/// # Examples
/// ```
/// use tripod_metrics::{LabelValue, label_enum};
///
/// label_enum! {
///     /// How a request was made.
///     pub enum Method {
///         Get => "GET",
///         Post => "POST",
///     }
/// }
/// assert_eq!(Method::Post.text(), "POST");
/// assert_eq!(Method::CARDINALITY, 2);
/// ```
#[macro_export]
macro_rules! label_enum {
    (
        $(#[$attribute:meta])*
        $visibility:vis enum $name:ident {
            $($(#[$variant_attribute:meta])* $variant:ident => $text:literal),+ $(,)?
        }
    ) => {
        $(#[$attribute])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
        $visibility enum $name {
            $($(#[$variant_attribute])* #[doc = concat!("`", $text, "`")] $variant),+
        }

        impl $crate::LabelValue for $name {
            const CARDINALITY: usize = [$($text),+].len();

            #[inline]
            fn index(self) -> usize {
                self as usize
            }

            fn text(self) -> &'static str {
                [$($text),+][self as usize]
            }
        }
    };
}

/// Declares a struct whose fields are the labels of a family.
///
/// Each field is a [`LabelValue`]. The number of label sets, the product over the fields, must not
/// exceed 65,536; that is checked at compile time.
///
/// # Examples
/// ```
/// use tripod_metrics::{MetricsCollector, label_enum, label_set};
///
/// label_enum! { pub enum Method { Get => "GET", Post => "POST" } }
/// label_set! {
///     /// The labels of a request.
///     pub struct Request { method: Method, is_cached: bool }
/// }
///
/// let metrics = MetricsCollector::new();
/// let requests =
///     metrics.counter("requests_total", "Requests.").labelled_by::<Request>().register()?;
/// requests.get(&Request { method: Method::Get, is_cached: true }).inc();
/// assert!(metrics.encode_text().contains("requests_total{method=\"GET\",is_cached=\"true\"} 1\n"));
/// # Ok::<(), tripod_metrics::RegisterError>(())
/// ```
#[macro_export]
macro_rules! label_set {
    (
        $(#[$attribute:meta])*
        $visibility:vis struct $name:ident {
            $($(#[$field_attribute:meta])* $field:ident : $value:ty),+ $(,)?
        }
    ) => {
        $(#[$attribute])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
        $visibility struct $name {
            $($(#[$field_attribute])* #[doc = concat!("The label `", stringify!($field), "`.")]
            pub $field: $value),+
        }

        impl $crate::LabelSet for $name {
            const NAMES: &'static [&'static str] = &[$(stringify!($field)),+];
            const CARDINALITY: usize = 1 $(* <$value as $crate::LabelValue>::CARDINALITY)+;

            #[inline]
            fn index(&self) -> usize {
                let index = 0;
                $(let index = index * <$value as $crate::LabelValue>::CARDINALITY
                    + $crate::LabelValue::index(self.$field);)+
                index
            }

            fn texts(&self) -> ::std::vec::Vec<&'static str> {
                ::std::vec![$($crate::LabelValue::text(self.$field)),+]
            }
        }
    };
}

/// All series of one name, found by the index of a [`LabelSet`].
///
/// Cheap to clone; clones share the series. Every label set of the type has a place, so
/// [`get`](Self::get) is arithmetic and one load. A series is created, and exported from then on,
/// when it is first requested.
pub struct TypedFamily<M, L> {
    family: Family<M>,
    places: Arc<[OnceLock<M>]>,
    labels: std::marker::PhantomData<fn(L)>,
}

impl<M: Metric, L: LabelSet> TypedFamily<M, L> {
    pub(crate) fn new(family: Family<M>) -> Self {
        const {
            assert!(L::CARDINALITY <= LABEL_SETS_MAX, "the label type has too many label sets");
        }
        let places = (0..L::CARDINALITY).map(|_| OnceLock::new()).collect();
        Self { family, places, labels: std::marker::PhantomData }
    }

    /// Returns the series with these labels.
    ///
    /// # Panics
    /// If an untyped family of the same definition observes the series, or was registered first
    /// with too low a limit of gauges. Both are programming errors.
    #[inline]
    pub fn get(&self, labels: &L) -> &M {
        let place = &self.places[labels.index()];
        place.get().unwrap_or_else(|| self.make(place, labels))
    }

    #[cold]
    fn make<'a>(&self, place: &'a OnceLock<M>, labels: &L) -> &'a M {
        place.get_or_init(|| match self.family.with(&labels.texts()) {
            Ok(metric) => metric,
            Err(error) => panic!("no series of these labels: {error}"),
        })
    }
}

impl<M, L> Clone for TypedFamily<M, L>
where
    Family<M>: Clone,
{
    fn clone(&self) -> Self {
        Self {
            family: self.family.clone(),
            places: Arc::clone(&self.places),
            labels: std::marker::PhantomData,
        }
    }
}

impl<M, L> std::fmt::Debug for TypedFamily<M, L> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("TypedFamily").field(&self.family).finish()
    }
}
