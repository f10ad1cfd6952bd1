//! The name of this machine, its system, and the ID of its current boot.
#![allow(unsafe_code, reason = "system calls that fill a buffer")]

use std::io;

/// Where [`boot_id`] comes from, for error messages.
pub const BOOT_ID_SOURCE: &str = cfg_select! {
    target_os = "linux" => "/proc/sys/kernel/random/boot_id",
    target_os = "macos" => "kern.bootsessionuuid",
    target_os = "freebsd" => "kern.boot_id",
    windows => r"HKEY_LOCAL_MACHINE\HARDWARE\DESCRIPTION",
    _ => "the ID of the boot",
};

/// The name of this machine; empty if it is unknown.
pub fn name() -> String {
    cfg_select! {
        unix => {
            let mut name = [0_u8; 257];
            // SAFETY: the call writes at most that many bytes.
            unsafe { libc::gethostname(name.as_mut_ptr().cast(), name.len() - 1) };
            text_of(&name)
        }
        windows => {
            use windows_sys::Win32::System::SystemInformation::{ComputerNameDnsHostname, GetComputerNameExW};
            let mut name = [0; 256];
            let mut len = 256;
            // SAFETY: the call writes at most `len` characters.
            let is_read = unsafe { GetComputerNameExW(ComputerNameDnsHostname, name.as_mut_ptr(), &raw mut len) } != 0;
            String::from_utf16_lossy(if is_read { &name[..len as usize] } else { &[] })
        }
        _ => String::new(),
    }
}

/// The output of `uname -sm` on the systems on which this build can run.
pub fn system() -> String {
    match (std::env::consts::OS, std::env::consts::ARCH) {
        ("macos", "aarch64") => "Darwin arm64".to_owned(),
        ("macos", machine) => format!("Darwin {machine}"),
        ("freebsd", "x86_64") => "FreeBSD amd64".to_owned(),
        ("freebsd", "aarch64") => "FreeBSD arm64".to_owned(),
        ("freebsd", machine) => format!("FreeBSD {machine}"),
        (_, machine) => format!("Linux {machine}"),
    }
}

/// Whether the kernel is gVisor, which imitates Linux but reports less about processes.
pub fn is_gvisor() -> bool {
    static IS_GVISOR: std::sync::OnceLock<bool> = std::sync::OnceLock::new();
    *IS_GVISOR.get_or_init(|| {
        // Each release has this made-up date, whatever version of Linux it claims to be.
        let version = crate::kernel_file::read("/proc/version").unwrap_or_default();
        version.contains("Sun Jan 10 15:06:54 PST 2016") || version.contains("gvisor")
    })
}

/// A line with 32 hexadecimal digits, and perhaps hyphens, that changes with each boot.
pub fn boot_id() -> io::Result<String> {
    cfg_select! {
        // Older gVisor has no such ID.
        target_os = "linux" => std::fs::read_to_string(BOOT_ID_SOURCE)
            .or_else(|error| boot_seconds().map(|seconds| format!("{seconds:032x}")).ok_or(error)),
        target_os = "macos" => Ok(text_of(&sysctl::<64>(BOOT_ID_SOURCE)?)),
        target_os = "freebsd" => Ok(format!("{:032x}", u128::from_be_bytes(sysctl(BOOT_ID_SOURCE)?))),
        windows => Ok(format!("{:032x}", hardware_described_at()?)),
        _ => Err(io::ErrorKind::Unsupported.into()),
    }
}

/// When the system booted, in seconds since 1970.
#[cfg(target_os = "linux")]
pub(crate) fn boot_seconds() -> Option<u64> {
    let text = crate::kernel_file::read("/proc/stat").ok()?;
    text.lines().find_map(|line| line.strip_prefix("btime "))?.trim().parse().ok()
}

/// The time at which Windows wrote the registry key `HARDWARE\DESCRIPTION`. Windows builds this key
/// at each boot, so the time identifies the boot.
#[cfg(windows)]
fn hardware_described_at() -> io::Result<u64> {
    use std::ptr::null_mut;
    use windows_sys::Win32::System::Registry::{
        HKEY_LOCAL_MACHINE, KEY_QUERY_VALUE, RegCloseKey, RegOpenKeyExW, RegQueryInfoKeyW,
    };
    let check =
        |code| if code == 0 { Ok(()) } else { Err(io::Error::from_raw_os_error(code as i32)) };
    let name = windows_sys::w!(r"HARDWARE\DESCRIPTION");
    let none = null_mut::<u32>();
    let mut key = null_mut();
    let mut time = 0_u64;
    // SAFETY: the calls write a handle and the two halves of a time; their other outputs may be
    // null.
    unsafe {
        check(RegOpenKeyExW(HKEY_LOCAL_MACHINE, name, 0, KEY_QUERY_VALUE, &raw mut key))?;
        let code = RegQueryInfoKeyW(
            key,
            null_mut(),
            none,
            none,
            none,
            none,
            none,
            none,
            none,
            none,
            none,
            (&raw mut time).cast(),
        );
        RegCloseKey(key);
        check(code).map(|()| time)
    }
}

#[cfg(unix)]
fn text_of(bytes: &[u8]) -> String {
    std::ffi::CStr::from_bytes_until_nul(bytes).unwrap_or_default().to_string_lossy().into_owned()
}

/// Reads the kernel value `name`, padded with zeroes to `BYTES`.
#[cfg(any(target_os = "macos", target_os = "freebsd"))]
pub(crate) fn sysctl<const BYTES: usize>(name: &str) -> io::Result<[u8; BYTES]> {
    let name = std::ffi::CString::new(name)?;
    let mut value = [0; BYTES];
    let mut len = BYTES;
    // SAFETY: the call writes at most `len` bytes, and sets nothing.
    let failed = unsafe {
        libc::sysctlbyname(
            name.as_ptr(),
            value.as_mut_ptr().cast(),
            &raw mut len,
            std::ptr::null_mut(),
            0,
        )
    };
    if failed == 0 { Ok(value) } else { Err(io::Error::last_os_error()) }
}

#[cfg(test)]
mod tests {
    /// `xtask/verify/wine.sh` compares what it prints after two boots.
    #[test]
    #[expect(clippy::print_stdout, reason = "the script reads it")]
    fn the_boot_keeps_its_id() {
        let id = super::boot_id().unwrap();
        assert_eq!(id.chars().filter(char::is_ascii_hexdigit).count(), 32);
        assert_eq!(id, super::boot_id().unwrap());
        println!("boot {id}");
    }

    #[test]
    fn the_name_is_what_the_system_prints() {
        let (program, arguments) =
            if cfg!(windows) { ("hostname", &[][..]) } else { ("uname", &["-n"][..]) };
        let printed = std::process::Command::new(program).args(arguments).output().unwrap().stdout;
        let printed = String::from_utf8(printed).unwrap().trim().to_lowercase();
        let name = super::name().to_lowercase();
        // Wine prints only 15 characters.
        assert!(
            name == printed || (printed.len() == 15 && name.starts_with(&printed)),
            "{name} {printed}"
        );
    }
}
