# One page that every program maps: an ELF image that replaces the kernel's vDSO, and the loop that executes a batch of
# system calls. `vdso.rs` supplies the names in braces.

.pushsection .rodata.ferret_vdso, "a"
.balign 16
.globl ferret_vdso
.hidden ferret_vdso
ferret_vdso:

# The ELF header: a 64-bit little-endian shared object for x86-64, with two program headers and no sections.
    .byte 0x7f, 0x45, 0x4c, 0x46, 2, 1, 1, 0
    .quad 0
    .short 3, 62
    .long 1
    .quad 0, .Lvdso_segments - ferret_vdso, 0
    .long 0
    .short 64, 56, 2, 64, 0, 0

.Lvdso_segments:
    .long 1, 5                                          # PT_LOAD, readable and executable
    .quad 0, 0, 0, 4096, 4096, 4096
    .long 2, 4                                          # PT_DYNAMIC, readable
    .quad .Lvdso_dynamic - ferret_vdso, .Lvdso_dynamic - ferret_vdso, .Lvdso_dynamic - ferret_vdso
    .quad .Lvdso_symbols - .Lvdso_dynamic, .Lvdso_symbols - .Lvdso_dynamic, 8

.Lvdso_dynamic:
    .quad 14, .Lvdso_soname - .Lvdso_strings            # DT_SONAME
    .quad 4, .Lvdso_hash - ferret_vdso                  # DT_HASH
    .quad 5, .Lvdso_strings - ferret_vdso               # DT_STRTAB
    .quad 10, .Lvdso_strings_end - .Lvdso_strings       # DT_STRSZ
    .quad 6, .Lvdso_symbols - ferret_vdso               # DT_SYMTAB
    .quad 11, 24                                        # DT_SYMENT
    .quad 0x6ffffff0, .Lvdso_versions - ferret_vdso     # DT_VERSYM
    .quad 0x6ffffffc, .Lvdso_definitions - ferret_vdso  # DT_VERDEF
    .quad 0x6ffffffd, 2                                 # DT_VERDEFNUM
    .quad 0, 0

# The null symbol, and two global functions.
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

# One bucket, whose chain has both functions.
.Lvdso_hash:
    .long 1, 3, 1, 0, 2, 0

# The file's own version, and `LINUX_2.6`. Each has the ELF hash of its name.
.Lvdso_definitions:
    .short 1, 1, 1, 1
    .long 0x0deebfa1, 20, 28, .Lvdso_soname - .Lvdso_strings, 0
    .short 1, 0, 2, 1
    .long 0x03ae75f6, 20, 0, .Lvdso_version_name - .Lvdso_strings, 0
.Lvdso_versions:
    .short 0, 2, 2

.Lvdso_strings:
    .byte 0
.Lvdso_soname:
    .asciz "linux-vdso.so.1"
.Lvdso_version_name:
    .asciz "LINUX_2.6"
.Lvdso_clock_gettime_name:
    .asciz "__vdso_clock_gettime"
.Lvdso_gettimeofday_name:
    .asciz "__vdso_gettimeofday"
.Lvdso_strings_end:

# int clock_gettime(clockid_t edi, struct timespec *rsi)
.balign 16
.Lvdso_clock_gettime:
    mov eax, 228
    cmp edi, 31
    ja .Lvdso_trap
    mov edx, {FAST_CLOCKS}
    bt edx, edi
    jnc .Lvdso_trap
    cmp qword ptr [{READS_LEFT}], 0
    je .Lvdso_trap
    mov r8, qword ptr [{UPTIME}]
    mov edx, {WALL_CLOCKS}
    bt edx, edi
    cmovc r8, qword ptr [{EPOCH}]
    call .Lvdso_read
    mov qword ptr [rsi], rax
    mov qword ptr [rsi + 8], rdx
    xor eax, eax
    ret

# int gettimeofday(struct timeval *rdi, struct timezone *rsi)
.Lvdso_gettimeofday:
    mov eax, 96
    test rdi, rdi
    jz .Lvdso_trap
    test rsi, rsi
    jnz .Lvdso_trap
    cmp qword ptr [{READS_LEFT}], 0
    je .Lvdso_trap
    mov r8, qword ptr [{EPOCH}]
    call .Lvdso_read
    mov qword ptr [rdi], rax
    mov eax, edx
    xor edx, edx
    mov ecx, 1000
    div ecx
    mov qword ptr [rdi + 8], rax
    xor eax, eax
    ret

# Reads the clock whose origin is r8. Returns the seconds in rax, and the nanoseconds in rdx.
.Lvdso_read:
    dec qword ptr [{READS_LEFT}]
    mov rax, qword ptr [{READ_COST}]
    add rax, qword ptr [{TIME}]
    mov qword ptr [{TIME}], rax
    add rax, r8
    xor edx, edx
    mov ecx, 1000000000
    div rcx
    ret

# Leaves the call in eax to the supervisor.
.Lvdso_trap:
    syscall
    ret

# Executes the entries from rbx to rbp. An entry has a call's number, six arguments, and room for its result.
.org {BATCH_OFFSET}
.Lvdso_batch:
    cmp rbx, rbp
    jae .Lvdso_batch_end
    mov rax, qword ptr [rbx]
    mov rdi, qword ptr [rbx + 8]
    mov rsi, qword ptr [rbx + 16]
    mov rdx, qword ptr [rbx + 24]
    mov r10, qword ptr [rbx + 32]
    mov r8, qword ptr [rbx + 40]
    mov r9, qword ptr [rbx + 48]
    jmp .Lvdso_untraced_call

# The seccomp filter lets every call from this address pass.
.org {UNTRACED_RETURN_OFFSET} - 2
.Lvdso_untraced_call:
    syscall
    mov qword ptr [rbx + 56], rax
    add rbx, 64
    jmp .Lvdso_batch

# The thread stops at this call, `getppid`, and gets its own registers back.
.org {TRACED_RETURN_OFFSET} - 7
.Lvdso_batch_end:
    mov eax, 110
    syscall
    ud2

.org 4096
.popsection
