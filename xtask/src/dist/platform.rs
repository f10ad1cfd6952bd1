//! The platforms for which packages are made, and their names in each package format.

use std::env::consts::{ARCH, OS};
use std::fmt;

/// The oldest macOS that the binaries run on: its version, and its name in Homebrew.
pub(super) const MACOS_MIN: (u8, &str) = (13, "ventura");

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Platform {
    pub(super) is_arm: bool,
    pub(super) is_macos: bool,
}

impl Platform {
    pub(super) const ALL: [Self; 4] = [
        Self { is_arm: false, is_macos: false },
        Self { is_arm: true, is_macos: false },
        Self { is_arm: false, is_macos: true },
        Self { is_arm: true, is_macos: true },
    ];

    pub(super) fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|platform| platform.to_string() == name)
    }

    /// The platform of this machine; `None` if packages cannot be made on it.
    pub(super) fn host() -> Option<Self> {
        Self::named(&format!("{ARCH}-{OS}")).filter(|host| !host.is_macos)
    }

    pub(super) fn processor(self) -> &'static str {
        if self.is_arm { "aarch64" } else { "x86_64" }
    }

    pub(super) fn system(self) -> &'static str {
        if self.is_macos { "macos" } else { "linux" }
    }

    pub(super) fn rust_target(self) -> String {
        let system = if self.is_macos { "apple-darwin" } else { "unknown-linux-musl" };
        format!("{}-{system}", self.processor())
    }

    pub(super) fn debian_architecture(self) -> &'static str {
        if self.is_arm { "arm64" } else { "amd64" }
    }

    /// The platform tags of the wheel, in alphabetical order as in its file name. A static binary
    /// works with every C library.
    pub(super) fn wheel_tags(self) -> Vec<String> {
        let processor = self.processor();
        if self.is_macos {
            return vec![format!(
                "macosx_{}_0_{}",
                MACOS_MIN.0,
                if self.is_arm { "arm64" } else { processor }
            )];
        }
        ["manylinux2014", "manylinux_2_17", "musllinux_1_1"]
            .map(|tag| format!("{tag}_{processor}"))
            .into()
    }
}

impl fmt::Display for Platform {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.processor(), self.system())
    }
}
