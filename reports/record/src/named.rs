//! A macro for enums whose variants have a name in files, and one fact each.

/// Declares an enum from rows of `Variant = "name" => fact;`. A variant without its name and fact does not compile.
macro_rules! named {
    (
        $(#[$doc:meta])* pub enum $name:ident;
        $(#[$fact_doc:meta])* pub fn $fact:ident -> $fact_type:ty;
        $($variant:ident = $text:literal => $value:expr;)*
    ) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        #[derive(serde::Serialize, serde::Deserialize, schemars::JsonSchema)]
        pub enum $name {
            $(#[serde(rename = $text)] $variant,)*
        }

        impl $name {
            pub const ALL: &[Self] = &[$(Self::$variant,)*];

            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $text,)*
                }
            }

            pub fn from_name(name: &str) -> Option<Self> {
                Self::ALL.iter().copied().find(|variant| variant.name() == name)
            }

            $(#[$fact_doc])*
            pub const fn $fact(self) -> $fact_type {
                match self {
                    $(Self::$variant => $value,)*
                }
            }
        }

        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str(self.name())
            }
        }
    };
}

pub(crate) use named;
