// One page that every program maps: an ELF image that replaces the kernel's vDSO, and the loop that executes a batch of
// system calls. These are its tables. The architecture's `vdso.s` follows, and `vdso.rs` supplies the names in braces.

.pushsection .rodata.ferret_vdso, "a"
.balign 16
.globl ferret_vdso
.hidden ferret_vdso
ferret_vdso:

// The ELF header: a 64-bit little-endian shared object, with two program headers and no sections.
    .byte 0x7f, 0x45, 0x4c, 0x46, 2, 1, 1, 0
    .quad 0
    .short 3, .Lvdso_machine
    .long 1
    .quad 0, .Lvdso_segments - ferret_vdso, 0
    .long 0
    .short 64, 56, 2, 64, 0, 0

.Lvdso_segments:
    .long 1, 5                                          // PT_LOAD, readable and executable
    .quad 0, 0, 0, 4096, 4096, 4096
    .long 2, 4                                          // PT_DYNAMIC, readable
    .quad .Lvdso_dynamic - ferret_vdso, .Lvdso_dynamic - ferret_vdso, .Lvdso_dynamic - ferret_vdso
    .quad .Lvdso_symbols - .Lvdso_dynamic, .Lvdso_symbols - .Lvdso_dynamic, 8

.Lvdso_dynamic:
    .quad 14, .Lvdso_soname - .Lvdso_strings            // DT_SONAME
    .quad 4, .Lvdso_hash - ferret_vdso                  // DT_HASH
    .quad 5, .Lvdso_strings - ferret_vdso               // DT_STRTAB
    .quad 10, .Lvdso_strings_end - .Lvdso_strings       // DT_STRSZ
    .quad 6, .Lvdso_symbols - ferret_vdso               // DT_SYMTAB
    .quad 11, 24                                        // DT_SYMENT
    .quad 0x6ffffff0, .Lvdso_versions - ferret_vdso     // DT_VERSYM
    .quad 0x6ffffffc, .Lvdso_definitions - ferret_vdso  // DT_VERDEF
    .quad 0x6ffffffd, 2                                 // DT_VERDEFNUM
    .quad 0, 0

// The null symbol, and two global functions.
.Lvdso_symbols:
    .quad 0, 0, 0
    .long .Lvdso_clock_gettime_name - .Lvdso_strings
    .byte 0x12, 0
    .short 1
    .quad .Lvdso_clock_gettime - ferret_vdso, .Lvdso_gettimeofday - .Lvdso_clock_gettime
    .long .Lvdso_gettimeofday_name - .Lvdso_strings
    .byte 0x12, 0
    .short 1
    .quad .Lvdso_gettimeofday - ferret_vdso, .Lvdso_read - .Lvdso_gettimeofday

// One bucket, whose chain has both functions.
.Lvdso_hash:
    .long 1, 3, 1, 0, 2, 0

// The file's own version, and that of the functions. Each has the ELF hash of its name.
.Lvdso_definitions:
    .short 1, 1, 1, 1
    .long 0x0deebfa1, 20, 28, .Lvdso_soname - .Lvdso_strings, 0
    .short 1, 0, 2, 1
    .long .Lvdso_version_hash, 20, 0, .Lvdso_version_name - .Lvdso_strings, 0
.Lvdso_versions:
    .short 0, 2, 2

.Lvdso_strings:
    .byte 0
.Lvdso_soname:
    .asciz "linux-vdso.so.1"
