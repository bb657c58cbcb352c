//! Serializes the types of other crates that snapshots and recordings have.
//!
//! Only the build that has written a file reads it, so the format may change freely. A variant with `#[serde(skip)]`
//! holds state that the boot of a node never has, and makes the write fail. Such variants come last, because serde
//! numbers the others without them when it reads.

use std::{io, os::unix::process::ExitStatusExt, process::ExitStatus};

use rand_pcg::Pcg64Mcg;
use rustix::{
    fs::{OFlags, Timespec, Timestamps},
    net::SocketType,
};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de, ser};

/// Defines a module for `#[serde(with)]` that stores a type as a simpler one.
macro_rules! stored_as {
    ($module:ident, $type:ty, $stored:ty, $store:expr, $load:expr) => {
        pub(crate) mod $module {
            use super::*;

            pub fn serialize<S: Serializer>(value: &$type, serializer: S) -> Result<S::Ok, S::Error> {
                let store: fn(&$type) -> $stored = $store;
                store(value).serialize(serializer)
            }

            pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<$type, D::Error> {
                <$stored>::deserialize(deserializer).map($load)
            }
        }
    };
}

stored_as!(exit_status, ExitStatus, i32, |status| status.into_raw(), ExitStatus::from_raw);
stored_as!(generator, Pcg64Mcg, u128, Pcg64Mcg::state, Pcg64Mcg::new);
stored_as!(open_flags, OFlags, u32, OFlags::bits, OFlags::from_bits_retain);
stored_as!(socket_type, SocketType, u32, |kind| kind.as_raw(), SocketType::from_raw);
stored_as!(
    timestamps,
    Timestamps,
    [(i64, i64); 2],
    |times| [times.last_access, times.last_modification].map(|time| (time.tv_sec, time.tv_nsec)),
    |times| {
        let [last_access, last_modification] = times.map(|(tv_sec, tv_nsec)| Timespec { tv_sec, tv_nsec });
        Timestamps { last_access, last_modification }
    }
);

/// The kinds that a call on a connection returns without an error number.
pub(crate) mod error_kind {
    use io::ErrorKind::{BrokenPipe, ConnectionRefused, ConnectionReset, NotConnected, WouldBlock};

    use super::*;

    const KINDS: [io::ErrorKind; 5] = [BrokenPipe, ConnectionRefused, ConnectionReset, NotConnected, WouldBlock];

    pub fn serialize<S: Serializer>(kind: &io::ErrorKind, serializer: S) -> Result<S::Ok, S::Error> {
        KINDS.iter().position(|known| known == kind).ok_or_else(|| ser::Error::custom(kind))?.serialize(serializer)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<io::ErrorKind, D::Error> {
        KINDS.get(usize::deserialize(deserializer)?).copied().ok_or_else(|| de::Error::custom("unknown kind of error"))
    }
}

/// An array of any length. Serde derives only those of up to 32 elements.
pub(crate) mod words {
    use super::*;

    pub fn serialize<S: Serializer>(words: &[u64], serializer: S) -> Result<S::Ok, S::Error> {
        words.serialize(serializer)
    }

    pub fn deserialize<'de, D: Deserializer<'de>, const N: usize>(deserializer: D) -> Result<[u64; N], D::Error> {
        Vec::<u64>::deserialize(deserializer)?[..].try_into().map_err(de::Error::custom)
    }
}

pub(crate) mod page {
    use super::*;
    use crate::kernel::Page;

    pub fn serialize<S: Serializer>(page: &Page, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&page[..])
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Page, D::Error> {
        <&[u8]>::deserialize(deserializer)?.try_into().map(Page::new).map_err(de::Error::custom)
    }
}

/// A value that is shared only to make clones cheap.
pub(crate) mod shared {
    use std::sync::Arc;

    use super::*;

    pub fn serialize<S: Serializer, T: Serialize + ?Sized>(value: &Arc<T>, serializer: S) -> Result<S::Ok, S::Error> {
        T::serialize(value, serializer)
    }

    pub fn deserialize<'de, D: Deserializer<'de>, T: ?Sized>(deserializer: D) -> Result<Arc<T>, D::Error>
    where
        Box<T>: Deserialize<'de>,
    {
        Box::<T>::deserialize(deserializer).map(Arc::from)
    }
}

/// A map that can be stored only while it is empty.
pub(crate) mod empty {
    use std::collections::BTreeMap;

    use super::*;

    pub fn serialize<S: Serializer, K, V>(map: &BTreeMap<K, V>, serializer: S) -> Result<S::Ok, S::Error> {
        if map.is_empty() { serializer.serialize_unit() } else { Err(ser::Error::custom("the map is not empty")) }
    }

    pub fn deserialize<'de, D: Deserializer<'de>, K, V>(deserializer: D) -> Result<BTreeMap<K, V>, D::Error> {
        <()>::deserialize(deserializer).map(|()| BTreeMap::new())
    }
}
