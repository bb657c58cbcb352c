//! The kernel's structs that the supervisor reads or writes in a guest. Those that differ between architectures are in
//! [`arch`](super::arch).
//!
//! "The start of" means that the struct ends after the last field that the supervisor needs.

use super::memory::{GuestPtr, guest_structs};

guest_structs! {
    /// `struct ucred`.
    struct PeerCredentials {
        pid: i32,
        user: u32,
        group: u32,
    }

    /// `struct __user_cap_header_struct`.
    struct CapabilityHeader {
        version: u32,
        pid: i32,
    }

    /// `struct __user_cap_data_struct`, for 32 capabilities.
    struct Capabilities {
        effective: u32,
        permitted: u32,
        inheritable: u32,
    }

    /// `struct flock`.
    #[derive(serde::Serialize, serde::Deserialize)]
    struct FileLock {
        kind: i16,
        whence: i16,
        start: u64,
        length: u64,
        pid: i32,
    }

    /// The start of `struct statfs`.
    struct FileSystemStatus {
        kind: u64,
        block_size: u64,
        blocks: u64,
        free_blocks: u64,
        available_blocks: u64,
        inodes: u64,
        free_inodes: u64,
        id: u64,
    }

    /// `stack_t`.
    #[derive(serde::Serialize, serde::Deserialize)]
    struct SignalStack {
        start: u64,
        flags: i32,
        size: u64,
    }

    /// `struct sembuf`.
    struct SemaphoreOperation {
        number: u16,
        change: i16,
        flags: i16,
    }

    /// `struct prctl_mm_map`.
    #[derive(serde::Serialize, serde::Deserialize)]
    struct MemoryLayout {
        code: [u64; 2],
        data: [u64; 2],
        heap: [u64; 2],
        stack: u64,
        arguments: [u64; 2],
        environment: [u64; 2],
        auxiliary_vector: GuestPtr<u8>,
        auxiliary_bytes: u32,
        executable_fd: i32,
    }

    /// `struct timespec` or `struct timeval`. The call decides the [`Unit`](super::call::Unit) of the fraction.
    struct Time {
        seconds: u64,
        fraction: u64,
    }

    /// `struct itimerspec` or `struct itimerval`.
    struct TimerSetting {
        interval: Time,
        first: Time,
    }

    /// `struct timezone`.
    struct TimeZone {
        minutes_west: i32,
        daylight_saving: i32,
    }

    /// `struct tms`, in clock ticks.
    struct ProcessTimes {
        user: u64,
        system: u64,
        children_user: u64,
        children_system: u64,
    }

    /// `struct rusage`.
    struct Usage {
        user_time: Time,
        system_time: Time,
        counters: [u64; 14],
    }

    /// The start of `struct sysinfo`.
    struct SystemInfo {
        uptime: u64,
        loads: [u64; 3],
        total_memory: u64,
        free_memory: u64,
        shared_memory: u64,
        buffer_memory: u64,
        total_swap: u64,
        free_swap: u64,
        processes: u16,
    }

    /// The start of `struct sigevent`.
    struct SignalEvent {
        value: u64,
        signal: i32,
        notify: i32,
        thread: i32,
    }

    /// `siginfo_t` for the signal of a timer.
    struct TimerSignalInfo {
        signal: i32,
        errno: i32,
        code: i32,
        padding: i32,
        timer: u32,
        overruns: u32,
        value: u64,
        unused: [u64; 12],
    }

    /// An entry of the auxiliary vector.
    struct AuxiliaryEntry {
        key: u64,
        value: u64,
    }

    /// `struct iovec`.
    struct IoVector {
        start: GuestPtr<u8>,
        length: u64,
    }

    /// `struct msghdr`.
    struct MessageHeader {
        name: GuestPtr<u8>,
        name_length: u32,
        buffers: GuestPtr<IoVector>,
        buffer_count: u64,
        control: GuestPtr<u8>,
        control_length: u64,
        flags: i32,
    }

    /// `struct pollfd`.
    #[derive(serde::Serialize, serde::Deserialize)]
    struct PollEntry {
        fd: u32,
        requested: i16,
        returned: i16,
    }

    /// The kernel's `struct termios`.
    struct TerminalSettings {
        input_modes: u32,
        output_modes: u32,
        control_modes: u32,
        local_modes: u32,
        line_discipline: u8,
        control_characters: [u8; 19],
    }

    /// The start of `struct statx`. The upper half of each time's fraction is reserved, and zero.
    struct Statx {
        mask: u32,
        block_size: u32,
        attributes: u64,
        links: u32,
        user: u32,
        group: u32,
        mode: u16,
        inode: u64,
        size: u64,
        blocks: u64,
        attributes_mask: u64,
        accessed: Time,
        born: Time,
        changed: Time,
        modified: Time,
        special_major: u32,
        special_minor: u32,
        device_major: u32,
        device_minor: u32,
    }

    /// `struct linux_dirent64`, up to the name that follows it.
    #[repr(packed)]
    struct FolderEntry {
        inode: u64,
        next_offset: u64,
        length: u16,
        kind: u8,
    }
}

#[cfg(all(test, any(target_arch = "x86_64", target_arch = "aarch64"), target_env = "gnu"))]
mod tests {
    use std::mem::offset_of;

    use super::*;
    use crate::guest::{
        arch::{EpollEvent, Stat},
        memory::{GuestType, field, to_bytes},
    };

    macro_rules! assert_same_offsets {
        ($own:ty, $libc:ty, $($own_field:ident = $libc_field:ident),+) => {
            $(assert_eq!(offset_of!($own, $own_field), offset_of!($libc, $libc_field), stringify!($own_field));)+
        };
    }

    #[test]
    fn the_layouts_are_those_of_the_c_library() {
        assert_eq!(size_of::<TimerSetting>(), size_of::<libc::itimerspec>());
        assert_eq!(size_of::<ProcessTimes>(), size_of::<libc::tms>());
        assert_eq!(size_of::<Usage>(), size_of::<libc::rusage>());
        assert_eq!(size_of::<TimerSignalInfo>(), size_of::<libc::siginfo_t>());
        assert_eq!(size_of::<MessageHeader>(), size_of::<libc::msghdr>());
        assert_eq!(size_of::<PollEntry>(), size_of::<libc::pollfd>());
        assert_eq!(size_of::<EpollEvent>(), size_of::<libc::epoll_event>());
        assert_eq!(size_of::<FolderEntry>(), offset_of!(libc::dirent64, d_name));
        assert_same_offsets!(FolderEntry, libc::dirent64, length = d_reclen);
        assert_same_offsets!(SystemInfo, libc::sysinfo, total_memory = totalram, processes = procs);
        assert_same_offsets!(SignalEvent, libc::sigevent, signal = sigev_signo, thread = sigev_notify_thread_id);
        assert_same_offsets!(MessageHeader, libc::msghdr, name_length = msg_namelen, buffers = msg_iov);
        assert_same_offsets!(TerminalSettings, libc::termios, local_modes = c_lflag, control_characters = c_cc);
        assert_same_offsets!(Stat, libc::stat, links = st_nlink, user = st_uid, size = st_size, blocks = st_blocks);
        assert_same_offsets!(Stat, libc::stat, mode = st_mode, accessed = st_atime, modified = st_mtime);
        assert_same_offsets!(Statx, libc::statx, mode = stx_mode, inode = stx_ino, device_major = stx_dev_major);
        assert_same_offsets!(Statx, libc::statx, accessed = stx_atime, born = stx_btime, modified = stx_mtime);
    }

    #[test]
    fn a_packed_struct_is_encoded_and_decoded() {
        let bytes = to_bytes(&[FolderEntry { inode: 1, next_offset: 2, length: 3, kind: 4 }; 2]);
        assert_eq!(bytes[16..21], [3, 0, 4, 1, 0]);
        assert_eq!({ FolderEntry::decode(&bytes[19..]).next_offset }, 2);
    }

    #[test]
    fn pointer_arithmetic_follows_the_layout_and_wraps_around() {
        assert_eq!(field!(GuestPtr::new(1000).element(2), PollEntry.returned).address(), 1022);
        assert_eq!(GuestPtr::<u64>::new(u64::MAX).element(1).address(), 7);
    }
}
