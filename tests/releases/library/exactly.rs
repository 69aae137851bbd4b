//! What the recorded checks use to compare types exactly.
//!
//! Rust converts some values where their type is known, such as `&Vec<u8>` to `&[u8]`. A plain call
//! would therefore compile after some changes of a signature that break other programs.

/// A value that is never converted, because conversions do not reach into a struct.
pub struct Exactly<T>(pub T);

/// Wraps a value before the compiler sees the type that is expected.
macro_rules! exactly {
    ($value:expr) => {{
        let value = $crate::library::exactly::Exactly($value);
        value
    }};
}

/// Gives the items of one check a scope of their own. The compiler's messages show the name.
macro_rules! check {
    ($name:literal, $($item:item)*) => {
        const _: () = { $($item)* };
    };
}
pub(crate) use {check, exactly};

/// A function whose inputs have exactly the types in the tuple `Inputs`.
pub trait Function<Inputs> {
    /// The function's result.
    type Output;

    /// Calls the function.
    fn apply(self, inputs: Inputs) -> Self::Output;
}

macro_rules! functions {
    ($(($($input:ident $Input:ident),*))*) => {$(
        impl<F: FnOnce($($Input),*) -> R, R, $($Input),*> Function<($($Input,)*)> for F {
            type Output = R;

            fn apply(self, ($($input,)*): ($($Input,)*)) -> R {
                self($($input),*)
            }
        }
    )*};
}

functions! {
    ()
    (a A)
    (a A, b B)
    (a A, b B, c C)
    (a A, b B, c C, d D)
    (a A, b B, c C, d D, e E)
    (a A, b B, c C, d D, e E, g G)
    (a A, b B, c C, d D, e E, g G, h H)
}

/// Calls `function` without converting its inputs or its result.
pub fn call<Inputs, F: Function<Inputs>>(inputs: Inputs, function: F) -> Exactly<F::Output> {
    Exactly(function.apply(inputs))
}
