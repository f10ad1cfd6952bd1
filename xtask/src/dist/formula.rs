//! The formula for Homebrew, which installs the archives of a release on GitHub.

use std::path::{Path, PathBuf};

use super::files::{checksums, write};
use super::platform::{MACOS_MIN, Platform};
use super::{SUMMARY, VERSION, archive};
use crate::error::TaskError;

pub(crate) const FILE: &str = "tripod.rb";

/// Writes the formula in `folder`, which has the archives of all platforms.
pub(super) fn package(repository: &str, folder: &Path) -> Result<PathBuf, TaskError> {
    let [linux, macos] = [false, true].map(|is_macos| {
        let sources =
            [true, false].map(|is_arm| source(Platform { is_arm, is_macos }, repository, folder));
        sources.into_iter().collect::<Result<String, _>>()
    });
    let linux = linux?;
    let macos = macos?;
    let oldest = MACOS_MIN.1;
    let formula = format!(
        r##"class Tripod < Formula
  desc "{SUMMARY}"
  homepage "{repository}"
  version "{VERSION}"
  license any_of: ["MIT", "Apache-2.0"]

  on_macos do
    depends_on macos: :{oldest}

{macos}  end

  on_linux do
{linux}  end

  def install
    bin.install "bin/tripod", "bin/tripod-share"
    man1.install Dir["share/man/man1/*"]
    bash_completion.install "share/bash-completion/completions/tripod"
    fish_completion.install "share/fish/vendor_completions.d/tripod.fish"
    zsh_completion.install "share/zsh/site-functions/_tripod"
    prefix.install Dir["LICENSE*"]
  end

  test do
    assert_equal "1\n2\n", shell_output("#{{bin}}/tripod map --keep-order echo ::: 1 2")
  end
end
"##
    );
    let path = folder.join(FILE);
    write(&path, formula)?;
    Ok(path)
}

fn source(platform: Platform, repository: &str, folder: &Path) -> Result<String, TaskError> {
    let file = format!("{}.tar.gz", archive::name(platform));
    let line = checksums(folder, &[folder.join(&file)])?;
    let (sum, _) = line.split_once(' ').unwrap_or_default();
    let processor = if platform.is_arm { "arm" } else { "intel" };
    let url = format!("{repository}/releases/download/v{VERSION}/{file}");
    Ok(format!("    on_{processor} do\n      url \"{url}\"\n      sha256 \"{sum}\"\n    end\n"))
}
