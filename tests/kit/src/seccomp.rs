//! Seccomp filters, as containers have them.

use libc::{c_int, c_long, sock_filter};
use serde_json::Value;
use std::process::Command;

/// Offset of the system call's number in `struct seccomp_data`.
const NUMBER: u32 = 0;

/// Returns the offset of the lower half of an argument in `struct seccomp_data`; the first is 0.
fn argument(index: u32) -> u32 {
    16 + 8 * index
}

const _: () = assert!(cfg!(target_endian = "little"), "the lower half comes first");

fn step(code: u32, value: u32, if_true: u8, if_false: u8) -> sock_filter {
    sock_filter {
        code: u16::try_from(code).expect("the codes are small"),
        jt: if_true,
        jf: if_false,
        k: value,
    }
}

fn load(offset: u32) -> sock_filter {
    step(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, offset, 0, 0)
}

fn end(action: u32) -> sock_filter {
    step(libc::BPF_RET | libc::BPF_K, action, 0, 0)
}

/// Compares the loaded value with the number of `call`.
fn is(call: c_long, if_true: u8, if_false: u8) -> sock_filter {
    let call = u32::try_from(call).expect("a call's number");
    let equal = libc::BPF_JMP | libc::BPF_JEQ | libc::BPF_K;
    step(equal, call, if_true, if_false)
}

fn fail(errno: c_int) -> sock_filter {
    end(libc::SECCOMP_RET_ERRNO | u32::try_from(errno).expect("an error's number"))
}

/// Returns a filter under which the calls fail with `errno`.
pub fn forbid(calls: &[c_long], errno: c_int) -> Vec<sock_filter> {
    let mut filter = vec![load(NUMBER)];
    for (at, call) in calls.iter().enumerate() {
        // A match skips the remaining comparisons and the rule that allows the call.
        let skipped = u8::try_from(calls.len() - at).expect("a few calls");
        filter.push(is(*call, skipped, 0));
    }
    filter.extend([end(libc::SECCOMP_RET_ALLOW), fail(errno)]);
    filter
}

/// Returns a filter under which `call` fails with `errno` if its third argument has one of the bits
/// `flags`.
pub fn forbid_flags(call: c_long, flags: c_int, errno: c_int) -> Vec<sock_filter> {
    let has = libc::BPF_JMP | libc::BPF_JSET | libc::BPF_K;
    vec![
        load(NUMBER),
        is(call, 0, 3),
        load(argument(2)),
        step(has, flags.cast_unsigned(), 0, 1),
        fail(errno),
        end(libc::SECCOMP_RET_ALLOW),
    ]
}

/// Returns a filter under which `call` fails with `errno` if the argument at `index` is `value`. With
/// an `errno` of 0, the call does nothing and reports success.
pub fn forbid_value(call: c_long, index: u32, value: c_int, errno: c_int) -> Vec<sock_filter> {
    vec![
        load(NUMBER),
        is(call, 0, 3),
        load(argument(index)),
        is(value.into(), 0, 1),
        fail(errno),
        end(libc::SECCOMP_RET_ALLOW),
    ]
}

/// Returns a filter under which any other call ends the process with SIGSYS.
pub fn allow_only(calls: &[c_long]) -> Vec<sock_filter> {
    let mut filter = vec![load(NUMBER)];
    for call in calls {
        filter.extend([is(*call, 0, 1), end(libc::SECCOMP_RET_ALLOW)]);
    }
    filter.push(end(libc::SECCOMP_RET_KILL_PROCESS));
    filter
}

/// Returns the numbers of the calls that quoin's profile allows on this architecture.
pub fn allowed_calls() -> Vec<c_long> {
    let profile =
        std::fs::read(crate::programs::root().join("docs/examples/containers/seccomp.json"))
            .expect("it is there");
    let profile: Value = serde_json::from_slice(&profile).expect("JSON");
    let rules = profile["syscalls"].as_array().expect("a list").iter();
    let rules = rules.filter(|rule| rule["action"] == "SCMP_ACT_ALLOW");
    let names = rules.flat_map(|rule| rule["names"].as_array().expect("a list"));
    let names: Vec<&str> = names.filter_map(Value::as_str).collect();
    let mut compiler = Command::new("cc");
    compiler.args(["-E", "-dM", "-include", "sys/syscall.h", "-xc", "/dev/null"]);
    let macros = compiler.output().expect("the build needs it, too").stdout;
    let macros = String::from_utf8(macros).expect("text");
    let value = |name: &str| {
        let start = format!("#define {name} ");
        macros.lines().find_map(|line| line.strip_prefix(&start))
    };
    // Some numbers are defined as another macro.
    let values = names.iter().filter_map(|it| value(&format!("__NR_{it}")));
    let numbers = values.filter_map(|it| value(it).unwrap_or(it).parse().ok());
    numbers.collect()
}

/// Applies a filter to the calling thread, and to all that it starts. Takes no lock or memory.
pub fn enter(filter: &mut [sock_filter]) -> std::io::Result<()> {
    let program = libc::sock_fprog {
        len: filter.len() as u16,
        filter: filter.as_mut_ptr(),
    };
    // SAFETY: plain system calls, and `program` lives until the second call has copied it.
    let entered = unsafe {
        libc::prctl(libc::PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) == 0
            && libc::prctl(libc::PR_SET_SECCOMP, libc::SECCOMP_MODE_FILTER, &program) == 0
    };
    if entered {
        Ok(())
    } else {
        Err(std::io::Error::last_os_error())
    }
}

/// The calls that Docker's default rules forbid a process without capabilities. Left out are calls
/// that exist only on one architecture, and rules about arguments.
pub const FORBIDDEN_IN_CONTAINERS: &[c_long] = &[
    libc::SYS_acct,
    libc::SYS_add_key,
    libc::SYS_bpf,
    libc::SYS_clock_settime,
    libc::SYS_delete_module,
    libc::SYS_fanotify_init,
    libc::SYS_finit_module,
    libc::SYS_fsconfig,
    libc::SYS_fsmount,
    libc::SYS_fsopen,
    libc::SYS_fspick,
    libc::SYS_get_mempolicy,
    libc::SYS_init_module,
    libc::SYS_io_uring_enter,
    libc::SYS_io_uring_register,
    libc::SYS_io_uring_setup,
    libc::SYS_kcmp,
    libc::SYS_kexec_file_load,
    libc::SYS_kexec_load,
    libc::SYS_keyctl,
    libc::SYS_lookup_dcookie,
    libc::SYS_mbind,
    libc::SYS_migrate_pages,
    libc::SYS_mount,
    libc::SYS_mount_setattr,
    libc::SYS_move_mount,
    libc::SYS_move_pages,
    libc::SYS_nfsservctl,
    libc::SYS_open_by_handle_at,
    libc::SYS_open_tree,
    libc::SYS_perf_event_open,
    libc::SYS_pidfd_getfd,
    libc::SYS_pivot_root,
    libc::SYS_process_madvise,
    libc::SYS_quotactl,
    libc::SYS_quotactl_fd,
    libc::SYS_reboot,
    libc::SYS_request_key,
    libc::SYS_set_mempolicy,
    libc::SYS_set_mempolicy_home_node,
    libc::SYS_setdomainname,
    libc::SYS_sethostname,
    libc::SYS_setns,
    libc::SYS_settimeofday,
    libc::SYS_swapoff,
    libc::SYS_swapon,
    libc::SYS_syslog,
    libc::SYS_umount2,
    libc::SYS_unshare,
    libc::SYS_userfaultfd,
    libc::SYS_vhangup,
];
