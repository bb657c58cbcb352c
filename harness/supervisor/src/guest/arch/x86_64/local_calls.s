// Executes frequent calls without a stop. This continues `vdso.s`, and `guest/local_calls.rs` describes the tables.

// A patched call site jumps here, with the address of its `syscall` instruction in r11. As in a system call, rax, rcx
// and r11 may change. The other registers are kept in the shared page, so that the program's stack stays as it is.
.org {LOCAL_CALL_OFFSET}
    mov rcx, qword ptr [{ALLOWANCE}]
    add rcx, qword ptr [{READS_LEFT}]
    sub rcx, {READS_MAX} + 1
    jl .Llocal_leave
    mov qword ptr [{SAVED}], rax
    mov qword ptr [{SAVED} + 8], rcx
    mov qword ptr [{SAVED} + 16], r11
    mov qword ptr [{SAVED} + 24], rdi
    mov qword ptr [{SAVED} + 32], rsi
    mov qword ptr [{SAVED} + 40], rdx
    mov qword ptr [{SAVED} + 48], r10
    mov qword ptr [{SAVED} + 56], r8
    mov qword ptr [{SAVED} + 64], r9
    cmp rax, 202
    je .Llocal_futex

    // Find the entry of the descriptor. r11 is its offset, and rcx its index.
    mov rcx, qword ptr [{SOCKET_COUNT}]
.Llocal_next_socket:
    dec rcx
    js .Llocal_restore
    imul r11, rcx, 24
    cmp dword ptr [{SOCKETS} + r11], edi
    jne .Llocal_next_socket
    cmp rax, 20
    je .Llocal_writev
    cmp rax, 45
    jne .Llocal_restore

// recvfrom(int edi, void *rsi, size_t rdx, int r10d, struct sockaddr *r8)
    test r10d, r10d
    jnz .Llocal_restore
    test r8, r8
    jnz .Llocal_restore
    cmp qword ptr [{SOCKETS} + r11 + 8], 0
    je .Llocal_restore
    jmp .Llocal_read

// futex(int *rdi, int esi, unsigned edx)
.Llocal_futex:
    cmp esi, {FUTEX_WAKE_PRIVATE}
    jne .Llocal_restore
    mov edx, edx
    test edx, edx
    jz .Llocal_restore
    mov rcx, qword ptr [{WAITER_COUNT}]
    cmp rcx, {WAITERS_MAX}
    ja .Llocal_restore
    mov r8, qword ptr [{JOURNAL_LENGTH}]
    cmp r8, {JOURNAL_BYTES} - 24
    ja .Llocal_restore
    mov qword ptr [{JOURNAL} + r8], {WAKE}
    mov qword ptr [{JOURNAL} + r8 + 8], rdi
    mov qword ptr [{JOURNAL} + r8 + 16], rdx
    add qword ptr [{JOURNAL_LENGTH}], 24
    xor eax, eax
.Llocal_next_waiter:
    dec rcx
    js .Llocal_done
    cmp qword ptr [{WAITERS} + 8 * rcx], rdi
    jne .Llocal_next_waiter
    mov qword ptr [{WAITERS} + 8 * rcx], -1
    inc eax
    cmp eax, edx
    jb .Llocal_next_waiter
    jmp .Llocal_done

// writev(int edi, struct iovec *rsi, int rdx)
.Llocal_writev:
    cmp rdx, 1024
    ja .Llocal_restore
    shl rdx, 4
    add rdx, rsi
    xor eax, eax
    mov r10, rsi
.Llocal_next_length:
    cmp rsi, rdx
    jae .Llocal_measured
    add rax, qword ptr [rsi + 8]
    jc .Llocal_restore
    add rsi, 16
    jmp .Llocal_next_length
.Llocal_measured:
    test rax, rax
    jz .Llocal_restore
    cmp rax, qword ptr [{SOCKETS} + r11 + 16]
    ja .Llocal_restore
    mov r8, qword ptr [{JOURNAL_LENGTH}]
    lea r9, [r8 + rax + 24]
    cmp r9, {JOURNAL_BYTES}
    ja .Llocal_restore
    mov qword ptr [{JOURNAL} + r8], {WRITE}
    mov qword ptr [{JOURNAL} + r8 + 8], rcx
    mov qword ptr [{JOURNAL} + r8 + 16], rax
    lea rdi, [{JOURNAL} + r8 + 24]
.Llocal_next_buffer:
    mov rsi, qword ptr [r10]
    mov rcx, qword ptr [r10 + 8]
    rep movsb
    add r10, 16
    cmp r10, rdx
    jb .Llocal_next_buffer
    sub qword ptr [{SOCKETS} + r11 + 16], rax
    mov qword ptr [{JOURNAL_LENGTH}], r9
    jmp .Llocal_done

// The seccomp filter lets every call from this address pass.
.org {LOCAL_RETURN_OFFSET} - 2
.Llocal_read:
    syscall

// Counts the call as a stop would, and skips the `syscall` instruction. rax has the result.
.Llocal_done:
    mov qword ptr [{SAVED}], rax
    add qword ptr [{SAVED} + 16], 2
    mov rcx, qword ptr [{SAVED} + 8]
    mov qword ptr [{ALLOWANCE}], rcx
    inc qword ptr [{LOCAL_CALLS}]
    mov ecx, {READS_MAX}
    sub rcx, qword ptr [{READS_LEFT}]
    add qword ptr [{EARLIER_READS}], rcx
    mov qword ptr [{READS_LEFT}], {READS_MAX}

.Llocal_restore:
    mov rax, qword ptr [{SAVED}]
    mov r11, qword ptr [{SAVED} + 16]
    mov rdi, qword ptr [{SAVED} + 24]
    mov rsi, qword ptr [{SAVED} + 32]
    mov rdx, qword ptr [{SAVED} + 40]
    mov r10, qword ptr [{SAVED} + 48]
    mov r8, qword ptr [{SAVED} + 56]
    mov r9, qword ptr [{SAVED} + 64]
.Llocal_leave:
    jmp r11
