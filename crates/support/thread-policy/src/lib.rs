//! Switches a thread between Linux's normal and batch scheduling policies.
//!
//! rustix lacks these calls, and the `thread-priority` crate also overwrites the thread's nice value.
#![expect(unsafe_code, reason = "calls libc")]

use std::io;

/// A scheduling policy. Both give a thread the same share of the CPU, and neither needs privileges.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[repr(i32)]
pub enum Policy {
    /// A thread that wakes up may preempt the running one.
    Normal = libc::SCHED_OTHER,
    /// A thread that wakes up waits until the running one sleeps or uses up its time slice.
    Batch = libc::SCHED_BATCH,
}

impl Policy {
    /// Returns whether the calling thread has this policy.
    pub fn is_current(self) -> bool {
        // SAFETY: the call takes no pointers.
        unsafe { libc::sched_getscheduler(0) == self as i32 }
    }

    /// Gives the calling thread the policy `new` if it has this one, and returns whether it did. Other policies, such as
    /// real-time ones, are never replaced.
    pub fn switch_to(self, new: Self) -> bool {
        // SAFETY: `sched_param` consists of integers, and it outlives the call.
        self.is_current() && unsafe { libc::sched_setscheduler(0, new as i32, &std::mem::zeroed()) == 0 }
    }
}

/// Returns whether the calling thread can switch from the normal policy to the batch policy and back.
///
/// A child process makes the attempt, because a seccomp filter such as systemd's `SystemCallFilter=~@resources` kills the
/// caller. Call this early: the cost of a fork grows with the memory of the process.
pub fn can_switch() -> bool {
    // SAFETY: the child only makes system calls and exits, so it needs no lock that another thread may hold.
    match unsafe { libc::fork() } {
        -1 => false,
        0 => {
            // SAFETY: the call takes no pointers. It prevents a core dump.
            unsafe { libc::prctl(libc::PR_SET_DUMPABLE, 0_usize) };
            let has_switched = Policy::Normal.switch_to(Policy::Batch) && Policy::Batch.switch_to(Policy::Normal);
            // SAFETY: `_exit` runs no handlers of the parent.
            unsafe { libc::_exit(i32::from(!has_switched)) }
        }
        child => succeeds(child),
    }
}

fn succeeds(child: libc::pid_t) -> bool {
    let mut status = 0;
    // SAFETY: `status` outlives the call.
    while unsafe { libc::waitpid(child, &mut status, 0) } != child {
        if io::Error::last_os_error().kind() != io::ErrorKind::Interrupted {
            return false;
        }
    }
    status == 0
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Makes the calling thread's `sched_setscheduler` end with a seccomp `action`.
    fn filter(action: u32) {
        let step = |code: u32, k, jf| libc::sock_filter { code: code as u16, jt: 0, jf, k };
        let mut steps = [
            step(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, 0, 0),
            step(libc::BPF_JMP | libc::BPF_JEQ, libc::SYS_sched_setscheduler as u32, 1),
            step(libc::BPF_RET, action, 0),
            step(libc::BPF_RET, libc::SECCOMP_RET_ALLOW, 0),
        ];
        let program = libc::sock_fprog { len: steps.len() as u16, filter: steps.as_mut_ptr() };
        // SAFETY: the kernel copies the program during the call.
        unsafe {
            assert_eq!(libc::prctl(libc::PR_SET_NO_NEW_PRIVS, 1_usize, 0_usize, 0_usize, 0_usize), 0);
            assert_eq!(libc::prctl(libc::PR_SET_SECCOMP, libc::SECCOMP_MODE_FILTER as usize, &program), 0);
        }
    }

    fn on_own_thread(test: impl FnOnce() + Send) {
        std::thread::scope(|scope| scope.spawn(test).join().unwrap());
    }

    #[test]
    fn a_switch_applies_only_from_the_expected_policy_and_keeps_the_nice_value() {
        on_own_thread(|| {
            // SAFETY: the call takes no pointers.
            let add_nice = |increment| unsafe { libc::nice(increment) };
            let nice = add_nice(3);
            assert!(can_switch() && !Policy::Batch.switch_to(Policy::Normal));
            assert!(Policy::Normal.switch_to(Policy::Batch) && Policy::Batch.is_current());
            assert!(!can_switch(), "a process that starts with the batch policy keeps it");
            assert!(Policy::Batch.switch_to(Policy::Normal) && Policy::Normal.is_current());
            assert_eq!(add_nice(0), nice);
        });
    }

    #[test]
    fn a_seccomp_filter_is_detected_without_killing_the_caller() {
        for action in [libc::SECCOMP_RET_KILL_PROCESS, libc::SECCOMP_RET_ERRNO | libc::EPERM as u32] {
            on_own_thread(move || {
                filter(action);
                assert!(!can_switch());
            });
        }
    }
}
