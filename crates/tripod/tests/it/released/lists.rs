//! Lists of what a release has made public. Compiling one is the test: it fails once an item is
//! gone, has another name, or takes or gives something else.
//!
//! A list that ends in `..` may grow, since the type was `#[non_exhaustive]` or has private fields.
//! Where a function is generic, the list names types that it took.

/// Holds the functions of a type, with `Self` for the type.
#[expect(dead_code, reason = "it is there to be compiled")]
pub(crate) trait Functions {
    const LISTED: ();
}

/// `Type { name(Argument, ...) -> Result; ... } ...`, where references with `'a` belong together.
macro_rules! functions {
    ($($owner:ty { $($name:ident($($argument:ty),*) $(-> $result:ty)?;)* })*) => {$(
        impl crate::released::lists::Functions for $owner {
            const LISTED: () = {
                $(let _: for<'a> fn($($argument),*) $(-> $result)? = Self::$name;)*
            };
        }
    )*};
}

/// `Type { field: Type, ... } ...`
macro_rules! structs {
    ($($name:ident { $($fields:tt)* })*) => { $(structs!(@one $name $($fields)*);)* };
    (@one $name:ident $($field:ident: $type:ty,)* ..) => {
        const _: fn(&$name) = |$name { $($field,)* .. }| { $(let _: &$type = $field;)* };
    };
    (@one $name:ident $($field:ident: $type:ty),*) => {
        const _: fn(&$name) = |$name { $($field),* }| { $(let _: &$type = $field;)* };
    };
}

/// `Type { Variant, Variant(Type), Variant { field: Type, ... }, ... } ...`
macro_rules! enums {
    ($($name:ident { $($variants:tt)* })*) => { $(enums!(@one $name $($variants)*);)* };
    (@one $name:ident
        $($variant:ident $(($($value:ty),*))? $({ $($field:ident: $type:ty),* })?,)* ..
    ) => {
        const _: fn(&$name) = |value| match value { $($name::$variant { .. } => {})* _ => {} };
        $(enums!(@variant $name $variant $(($($value),*))? $({ $($field: $type),* })?);)*
    };
    (@one $name:ident
        $($variant:ident $(($($value:ty),*))? $({ $($field:ident: $type:ty),* })?),*
    ) => {
        const _: fn(&$name) = |value| match value { $($name::$variant { .. } => {})* };
        $(enums!(@variant $name $variant $(($($value),*))? $({ $($field: $type),* })?);)*
    };
    (@variant $name:ident $variant:ident) => {
        const _: fn() -> $name = || $name::$variant;
    };
    (@variant $name:ident $variant:ident ($($value:ty),*)) => {
        const _: fn($($value),*) -> $name = $name::$variant;
    };
    (@variant $name:ident $variant:ident { $($field:ident: $type:ty),* }) => {
        const _: fn($($type),*) -> $name = |$($field),*| $name::$variant { $($field),* };
    };
}

/// `Trait { Type, ... } ...`
macro_rules! traits {
    ($($bound:ident { $($type:ty),* })*) => {$(
        const _: fn() = || {
            fn holds<T: $bound>() {}
            $(holds::<$type>();)*
        };
    )*};
}
