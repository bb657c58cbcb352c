// The names and the code of the vDSO for x86-64. This continues `guest/vdso.s`.

.set .Lvdso_machine, 62
.set .Lvdso_version_hash, 0x03ae75f6
.Lvdso_version_name:
    .asciz "LINUX_2.6"
.Lvdso_clock_gettime_name:
    .asciz "__vdso_clock_gettime"
.Lvdso_gettimeofday_name:
    .asciz "__vdso_gettimeofday"
.Lvdso_strings_end:

// int clock_gettime(clockid_t edi, struct timespec *rsi)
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

// int gettimeofday(struct timeval *rdi, struct timezone *rsi)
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

// Reads the clock whose origin is r8. Returns the seconds in rax, and the nanoseconds in rdx.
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

// Leaves the call in eax to the supervisor.
.Lvdso_trap:
    syscall
    ret

// Executes the entries from rbx to rbp. An entry has a call's number, six arguments, and room for its result.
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

// The seccomp filter lets every call from this address pass.
.org {UNTRACED_RETURN_OFFSET} - 2
.Lvdso_untraced_call:
    syscall
    mov qword ptr [rbx + 56], rax
    add rbx, 64
    jmp .Lvdso_batch

// The thread stops at this call, `getppid`, and gets its own registers back.
.org {TRACED_RETURN_OFFSET} - 7
.Lvdso_batch_end:
    mov eax, 110
    syscall
    ud2
