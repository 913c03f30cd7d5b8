//! The conversion between a frozen type and the live type that has replaced it.

use serde::Serialize;
use serde::de::DeserializeOwned;
use tollgate_raft::codec::{DecodeError, decode, encode};

/// A type as an earlier release encodes it. Either conversion returns `None` if the value has no counterpart.
pub(crate) trait Frozen: DeserializeOwned + Serialize {
    type Live: DeserializeOwned + Serialize;

    fn up(self) -> Option<Self::Live>;

    fn down(live: Self::Live) -> Option<Self>;
}

/// Translates an encoded `T` into its live type.
pub(crate) fn up<T: Frozen>(frozen: &[u8]) -> Result<Option<Vec<u8>>, DecodeError> {
    Ok(decode::<T>(frozen)?.up().map(|live| encode(&live)))
}

/// Translates an encoded live value into a `T`.
pub(crate) fn down<T: Frozen>(live: &[u8]) -> Option<Vec<u8>> {
    T::down(decode(live).ok()?).map(|frozen| encode(&frozen))
}

impl<T: Frozen> Frozen for Box<T> {
    type Live = Box<T::Live>;

    fn up(self) -> Option<Self::Live> {
        T::up(*self).map(Box::new)
    }

    fn down(live: Self::Live) -> Option<Self> {
        T::down(*live).map(Box::new)
    }
}

impl<T: Frozen> Frozen for Option<T> {
    type Live = Option<T::Live>;

    fn up(self) -> Option<Self::Live> {
        self.map_or(Some(None), |frozen| frozen.up().map(Some))
    }

    fn down(live: Self::Live) -> Option<Self> {
        live.map_or(Some(None), |live| T::down(live).map(Some))
    }
}

impl<T: Frozen> Frozen for Vec<T> {
    type Live = Vec<T::Live>;

    fn up(self) -> Option<Self::Live> {
        self.into_iter().map(T::up).collect()
    }

    fn down(live: Self::Live) -> Option<Self> {
        live.into_iter().map(T::down).collect()
    }
}

impl<T: Frozen, E: Frozen> Frozen for Result<T, E> {
    type Live = Result<T::Live, E::Live>;

    fn up(self) -> Option<Self::Live> {
        self.map_or_else(|error| error.up().map(Err), |value| value.up().map(Ok))
    }

    fn down(live: Self::Live) -> Option<Self> {
        live.map_or_else(|error| E::down(error).map(Err), |value| T::down(value).map(Ok))
    }
}

/// Implements [`Frozen`] for an enum. The variants in `same` have equal names and fields in both types. `up` and `down`
/// are the match arms of the others, in which `?` and `return None` mean that there is no counterpart.
macro_rules! frozen_enum {
    (
        $frozen:ident => $live:ident,
        same { $($variant:ident $(($($position:ident),+))? $({ $($field:ident),+ })?),* $(,)? }
        up { $($up:tt)* }
        down { $($down:tt)* }
    ) => {
        impl $crate::frozen::Frozen for $frozen {
            type Live = $live;

            fn up(self) -> Option<$live> {
                Some(match self {
                    $($frozen::$variant $(($($position),+))? $({ $($field),+ })? =>
                        $live::$variant $(($($position),+))? $({ $($field),+ })?,)*
                    $($up)*
                })
            }

            fn down(live: $live) -> Option<Self> {
                Some(match live {
                    $($live::$variant $(($($position),+))? $({ $($field),+ })? =>
                        $frozen::$variant $(($($position),+))? $({ $($field),+ })?,)*
                    $($down)*
                })
            }
        }
    };
}

/// Implements [`Frozen`] for a struct. The fields in `same` have equal types in both, and those in `frozen` are converted.
/// With `others by default`, the live type has further fields, which the earlier release does without.
macro_rules! frozen_struct {
    ($frozen:ident => $live:ident, same { $($same:ident),+ } others by default) => {
        impl $crate::frozen::Frozen for $frozen {
            type Live = $live;

            fn up(self) -> Option<$live> {
                Some($live { $($same: self.$same,)+ ..$live::default() })
            }

            fn down(live: $live) -> Option<Self> {
                Some(Self { $($same: live.$same,)+ })
            }
        }
    };
    ($frozen:ident => $live:ident, same { $($same:ident),* } frozen { $($converted:ident),+ }) => {
        impl $crate::frozen::Frozen for $frozen {
            type Live = $live;

            fn up(self) -> Option<$live> {
                Some($live { $($same: self.$same,)* $($converted: $crate::frozen::Frozen::up(self.$converted)?,)+ })
            }

            fn down(live: $live) -> Option<Self> {
                Some(Self { $($same: live.$same,)* $($converted: $crate::frozen::Frozen::down(live.$converted)?,)+ })
            }
        }
    };
}
