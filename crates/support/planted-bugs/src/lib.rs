//! Deliberate bugs that the simulation enables to prove that it can detect them.
//!
//! A crate declares its bugs with [`planted!`](planted) and has a `planted` feature, which only the simulation enables.
//! Without the feature, `Planted::is_made` is always false and the bugs are compiled out.

/// Defines the enum `Planted`, with a variant and a command-line name for each bug.
///
/// A process enables at most one bug. The first call to `plant` wins.
#[macro_export]
macro_rules! planted {
    ($($(#[$description:meta])+ $mistake:ident = $name:literal,)+) => {
        /// A deliberate bug that the simulation can enable.
        #[derive(Clone, Copy, Debug, Eq, PartialEq)]
        pub enum Planted {
            $($(#[$description])+ $mistake,)+
        }

        impl Planted {
            /// All bugs and their names.
            pub const ALL: &[(Self, &str)] = &[$((Self::$mistake, $name)),+];

            /// Returns true if this bug is enabled.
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
            /// Enables this bug for the rest of the process.
            pub fn plant(self) {
                MADE.get_or_init(|| self);
            }

            /// Returns true if this bug is enabled.
            pub fn is_made(self) -> bool {
                MADE.get() == Some(&self)
            }
        }
    };
}
