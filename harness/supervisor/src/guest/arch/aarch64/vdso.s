// The names and the code of the vDSO for arm64. This continues `guest/vdso.s`.
//
// Signal handlers return through the kernel's own vDSO, which stays mapped.

.set .Lvdso_machine, 183
.set .Lvdso_version_hash, 0x075fcb89
.Lvdso_version_name:
    .asciz "LINUX_2.6.39"
.Lvdso_clock_gettime_name:
    .asciz "__kernel_clock_gettime"
.Lvdso_gettimeofday_name:
    .asciz "__kernel_gettimeofday"
.Lvdso_strings_end:

// int clock_gettime(clockid_t w0, struct timespec *x1)
.balign 16
.Lvdso_clock_gettime:
    mov x8, #113
    cmp w0, #31
    b.hi .Lvdso_trap
    mov w9, #{FAST_CLOCKS}
    lsr w9, w9, w0
    tbz w9, #0, .Lvdso_trap
    mov x2, x1
    mov x3, #1
    mov x4, #({EPOCH} & 0xffff)
    mov w9, #{WALL_CLOCKS}
    lsr w9, w9, w0
    tbnz w9, #0, .Lvdso_read
    mov x4, #({UPTIME} & 0xffff)
    b .Lvdso_read

// int gettimeofday(struct timeval *x0, struct timezone *x1)
.Lvdso_gettimeofday:
    mov x8, #169
    cbz x0, .Lvdso_trap
    cbnz x1, .Lvdso_trap
    mov x2, x0
    mov x3, #1000
    mov x4, #({EPOCH} & 0xffff)

// Reads the clock whose origin is at offset x4 of the clock page. Writes the seconds to x2, followed by the fraction in
// units of x3 nanoseconds.
.Lvdso_read:
    movz x9, #({TIME} >> 32), lsl #32
    movk x9, #(({TIME} >> 16) & 0xffff), lsl #16
    ldr x10, [x9, #({READS_LEFT} & 0xffff)]
    cbz x10, .Lvdso_trap
    sub x10, x10, #1
    str x10, [x9, #({READS_LEFT} & 0xffff)]

    ldr x10, [x9, #({TIME} & 0xffff)]
    ldr x11, [x9, #({READ_COST} & 0xffff)]
    add x10, x10, x11
    str x10, [x9, #({TIME} & 0xffff)]
    ldr x11, [x9, x4]
    add x10, x10, x11

    movz x11, #(1000000000 >> 16), lsl #16
    movk x11, #(1000000000 & 0xffff)
    udiv x12, x10, x11
    msub x10, x12, x11, x10
    udiv x10, x10, x3
    stp x12, x10, [x2]
    mov x0, #0
    ret

// Leaves the call in x8 to the supervisor.
.Lvdso_trap:
    svc #0
    ret

// Executes the entries from x19 to x20. An entry has a call's number, six arguments, and room for its result.
.org {BATCH_OFFSET}
.Lvdso_batch:
    cmp x19, x20
    b.hs .Lvdso_batch_end
    ldr x8, [x19]
    ldp x0, x1, [x19, #8]
    ldp x2, x3, [x19, #24]
    ldp x4, x5, [x19, #40]
    b .Lvdso_untraced_call

// The seccomp filter lets every call from this address pass.
.org {UNTRACED_RETURN_OFFSET} - 4
.Lvdso_untraced_call:
    svc #0
    str x0, [x19, #56]
    add x19, x19, #64
    b .Lvdso_batch

// The thread stops at this call, `getppid`, and gets its own registers back. x21 has its own x0.
.org {TRACED_RETURN_OFFSET} - 12
.Lvdso_batch_end:
    mov x0, x21
    mov x8, #173
    svc #0
    udf #0
