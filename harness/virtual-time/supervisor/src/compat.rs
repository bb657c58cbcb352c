//! Released signatures that Ferret's own code no longer uses.

/// Checks once whether this system can run programs in virtual time.
///
/// # Errors
/// The reason, if the architecture is neither x86-64 nor arm64, or if ptrace or seccomp is refused.
pub fn check_support() -> Result<(), String> {
    crate::support::check_support().map_err(|error| error.to_string())
}
