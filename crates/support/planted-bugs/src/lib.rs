//! Mistakes that the simulation plants to show that it would find them.
//!
//! A crate lists its own with [`planted!`](planted), and has a feature of that name, which only the simulation turns on. Without the feature
//! `Planted::is_made` is a constant, and nothing of the mistakes is compiled.

/// Defines the enum `Planted` of mistakes that somebody could make, each with the name by which it is planted.
///
/// At most one is made in a process: the first that is planted stays.
#[macro_export]
macro_rules! planted {
    ($($(#[$description:meta])+ $mistake:ident = $name:literal,)+) => {
        /// A mistake that somebody could make.
        #[derive(Clone, Copy, Debug, Eq, PartialEq)]
        pub enum Planted {
            $($(#[$description])+ $mistake,)+
        }

        impl Planted {
            /// All of them, each with its name.
            pub const ALL: &[(Self, &str)] = &[$((Self::$mistake, $name)),+];

            /// True if this mistake is made.
            #[cfg(not(feature = "planted"))]
            #[inline]
            pub const fn is_made(self) -> bool {
                false
            }
        }

        #[cfg(feature = "planted")]
        static MADE: std::sync::OnceLock<Planted> = std::sync::OnceLock::new();

        #[cfg(feature = "planted")]
        impl Planted {
            /// Makes this mistake from here on.
            pub fn plant(self) {
                MADE.get_or_init(|| self);
            }

            /// True if this mistake is made.
            pub fn is_made(self) -> bool {
                MADE.get() == Some(&self)
            }
        }
    };
}
