//! Typed pointers into a guest's memory.
//!
//! A value is copied field by field, so this needs no `unsafe` code. A bad address gives `EFAULT`, as in the kernel.

use std::{io, marker::PhantomData, sync::LazyLock};

use serde::{Deserialize, Serialize};

use super::{Tracee, abi::IoVector, sys};

/// The smallest page size of any kernel. It divides [`page_size`].
pub(crate) const PAGE_MIN: u64 = 4096;
/// The size of the largest [`GuestType`].
const VALUE_BYTES_MAX: usize = 256;

/// The address of a `T` in a guest's memory. It may be null, unaligned or invalid.
#[derive(Serialize, Deserialize)]
#[serde(bound = "")]
pub(crate) struct GuestPtr<T> {
    address: u64,
    target: PhantomData<T>,
}

/// A type with the same size and layout here and in a guest. `guest_structs!` implements it for structs.
pub(crate) trait GuestType: Copy {
    /// Reads a value from the start of `bytes`.
    fn decode(bytes: &[u8]) -> Self;

    /// Writes the value to the start of `bytes`, and leaves its padding unchanged.
    fn encode(&self, bytes: &mut [u8]);
}

/// Defines `#[repr(C)]` structs that are [`GuestType`]s. Each starts with any further attributes and its name.
macro_rules! guest_structs {
    ($($(#[$meta:meta])* struct $name:ident { $($(#[$field_meta:meta])* $field:ident: $type:ty,)+ })+) => {$(
        $(#[$meta])*
        #[derive(Clone, Copy, Default)]
        #[repr(C)]
        pub(crate) struct $name {
            $($(#[$field_meta])* pub $field: $type,)+
        }

        impl $crate::guest::memory::GuestType for $name {
            fn decode(bytes: &[u8]) -> Self {
                use $crate::guest::memory::GuestType;
                Self { $($field: GuestType::decode(&bytes[std::mem::offset_of!(Self, $field)..]),)+ }
            }

            fn encode(&self, bytes: &mut [u8]) {
                use $crate::guest::memory::GuestType;
                // The braces copy the field, which may be unaligned.
                $(GuestType::encode(&{ self.$field }, &mut bytes[std::mem::offset_of!(Self, $field)..]);)+
            }
        }
    )+};
}
pub(crate) use guest_structs;

/// Turns a pointer to a struct into a pointer to one of its fields: `field!(output, Stat.modified)`.
macro_rules! field {
    ($pointer:expr, $type:ident . $field:ident) => {
        $pointer.project(std::mem::offset_of!($type, $field), |value: $type| value.$field)
    };
}
pub(crate) use field;

impl<T> GuestPtr<T> {
    pub const NULL: Self = Self::new(0);

    pub const fn new(address: u64) -> Self {
        Self { address, target: PhantomData }
    }

    /// Returns the pointer as the argument of a system call.
    pub fn address(self) -> u64 {
        self.address
    }

    pub fn is_null(self) -> bool {
        self.address == 0
    }

    pub fn cast<U>(self) -> GuestPtr<U> {
        GuestPtr::new(self.address)
    }

    /// Returns the pointer to an element of the array that starts here.
    pub fn element(self, index: u64) -> Self {
        Self::new(self.address.wrapping_add(index.wrapping_mul(size_of::<T>() as u64)))
    }

    /// Implements `field!`. The function only determines the type of the field.
    pub fn project<F>(self, offset: usize, _: fn(T) -> F) -> GuestPtr<F> {
        self.cast::<u8>().element(offset as u64).cast()
    }
}

impl Tracee {
    pub fn read<T: GuestType>(&self, pointer: GuestPtr<T>) -> io::Result<T> {
        const { assert!(size_of::<T>() <= VALUE_BYTES_MAX) };
        let bytes = &mut [0; VALUE_BYTES_MAX][..size_of::<T>()];
        sys::read_memory(self.tid, pointer.address, bytes)?;
        Ok(T::decode(bytes))
    }

    pub fn read_array<T: GuestType>(&self, start: GuestPtr<T>, count: usize) -> io::Result<Vec<T>> {
        let bytes = self.read_bytes(start.cast(), count * size_of::<T>())?;
        Ok(bytes.chunks_exact(size_of::<T>()).map(T::decode).collect())
    }

    pub fn read_bytes(&self, start: GuestPtr<u8>, length: usize) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; length];
        sys::read_memory(self.tid, start.address, &mut bytes).map(|()| bytes)
    }

    /// Returns the concatenation of `buffers`. The caller limits their size.
    pub fn read_gathered(&self, buffers: &[IoVector]) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; buffers.iter().map(|buffer| buffer.length as usize).sum()];
        sys::read_gathered(self.tid, buffers, &mut bytes).map(|()| bytes)
    }

    /// Reads a C string, up to about the longest path.
    pub fn read_string(&self, start: GuestPtr<u8>) -> io::Result<Vec<u8>> {
        /// Few paths are longer.
        const FIRST_BYTES: u64 = 256;

        let mut bytes = Vec::new();
        while bytes.len() as u64 <= PAGE_MIN {
            let next = start.element(bytes.len() as u64);
            let wanted = if bytes.is_empty() { FIRST_BYTES } else { PAGE_MIN };
            let part = self.read_bytes(next, wanted.min(PAGE_MIN - next.address % PAGE_MIN) as usize)?;
            if let Some(end) = part.iter().position(|byte| *byte == 0) {
                bytes.extend(&part[..end]);
                break;
            }
            bytes.extend(part);
        }
        Ok(bytes)
    }

    /// Writes a value. A null pointer is an omitted output argument, and is ignored.
    pub fn write<T: GuestType>(&self, pointer: GuestPtr<T>, value: T) -> io::Result<()> {
        const { assert!(size_of::<T>() <= VALUE_BYTES_MAX) };
        let bytes = &mut [0; VALUE_BYTES_MAX][..size_of::<T>()];
        value.encode(bytes);
        self.write_bytes(pointer.cast(), bytes)
    }

    /// Writes bytes. A null pointer is ignored.
    pub fn write_bytes(&self, start: GuestPtr<u8>, bytes: &[u8]) -> io::Result<()> {
        if start.is_null() { Ok(()) } else { sys::write_memory(self.tid, start.address, bytes) }
    }
}

/// Returns the page size of this kernel, in bytes.
pub(crate) fn page_size() -> u64 {
    static BYTES: LazyLock<u64> = LazyLock::new(|| sys::auxiliary_value(libc::AT_PAGESZ));
    *BYTES
}

/// Returns the bytes of an array of `values`. Padding is zero.
pub(crate) fn to_bytes<T: GuestType>(values: &[T]) -> Vec<u8> {
    let mut bytes = vec![0; size_of_val(values)];
    encode_array(values, &mut bytes);
    bytes
}

fn encode_array<T: GuestType>(values: &[T], bytes: &mut [u8]) {
    for (value, slot) in values.iter().zip(bytes.chunks_exact_mut(size_of::<T>())) {
        value.encode(slot);
    }
}

macro_rules! guest_integers {
    ($($type:ty),+) => {$(
        impl GuestType for $type {
            fn decode(bytes: &[u8]) -> Self {
                Self::from_ne_bytes(*bytes.first_chunk().expect("the buffer holds the whole value"))
            }

            fn encode(&self, bytes: &mut [u8]) {
                bytes[..size_of::<Self>()].copy_from_slice(&self.to_ne_bytes());
            }
        }
    )+};
}
guest_integers!(u8, i16, u16, i32, u32, u64);

impl<T: GuestType, const N: usize> GuestType for [T; N] {
    fn decode(bytes: &[u8]) -> Self {
        std::array::from_fn(|index| T::decode(&bytes[index * size_of::<T>()..]))
    }

    fn encode(&self, bytes: &mut [u8]) {
        encode_array(self, bytes);
    }
}

impl<T> GuestType for GuestPtr<T> {
    fn decode(bytes: &[u8]) -> Self {
        Self::new(u64::decode(bytes))
    }

    fn encode(&self, bytes: &mut [u8]) {
        self.address.encode(bytes);
    }
}

// Deriving these traits would require them of `T`.

impl<T> Clone for GuestPtr<T> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<T> Copy for GuestPtr<T> {}

impl<T> PartialEq for GuestPtr<T> {
    fn eq(&self, other: &Self) -> bool {
        self.address == other.address
    }
}

impl<T> Default for GuestPtr<T> {
    fn default() -> Self {
        Self::NULL
    }
}
