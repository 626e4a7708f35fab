//! Forbids io_uring, as container runtimes do: its reads would pass this library unseen.

use libc::{c_ulong, sock_filter, sock_fprog};

/// Classic BPF: load a word of `seccomp_data`, compare with a constant, return a constant.
const LOAD: u16 = 0x20;
const JUMP_IF_EQUAL: u16 = 0x15;
const RETURN: u16 = 0x06;

/// Runs before `main`, so all threads and children inherit the filter.
#[used]
#[unsafe(link_section = ".init_array")]
static AT_LOAD: extern "C" fn() = forbid_io_uring;

extern "C" fn forbid_io_uring() {
    let setup = u32::try_from(libc::SYS_io_uring_setup).expect("system calls have small numbers");
    let mut filter = [
        sock_filter { code: LOAD, jt: 0, jf: 0, k: 0 },
        sock_filter { code: JUMP_IF_EQUAL, jt: 0, jf: 1, k: setup },
        sock_filter { code: RETURN, jt: 0, jf: 0, k: libc::SECCOMP_RET_ERRNO | libc::EPERM.cast_unsigned() },
        sock_filter { code: RETURN, jt: 0, jf: 0, k: libc::SECCOMP_RET_ALLOW },
    ];
    let program = sock_fprog { len: 4, filter: filter.as_mut_ptr() };
    holdfast_tests::preloaded::raw(libc::SYS_prctl, &[libc::PR_SET_NO_NEW_PRIVS.into(), 1]);
    // SAFETY: the kernel copies the program, which outlives the call.
    let result =
        unsafe { libc::prctl(libc::PR_SET_SECCOMP, c_ulong::from(libc::SECCOMP_MODE_FILTER), &raw const program) };
    assert_eq!(result, 0, "cannot install a seccomp filter");
}
