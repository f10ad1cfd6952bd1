"""The published projects, and how each is fetched and built."""

from typing import NamedTuple


class Project(NamedTuple):
    name: str
    prepare: str  # For bash, with FUNCTIONS. Fills the current folder once, and is not timed.
    command: str  # Runs without a shell, so that Tripod sees the build tool.
    products: str  # Patterns of files.


# g++ would otherwise derive ggc-min-heapsize, and so the size of its jobs, from the machine's memory.
PROJECTS = [
    Project(
        "make-re2",
        # Debian leaves out the generated tables.
        """
        debian re2 20220601+dfsg bookworm
        apt-get download unicode-data=15.0.0-1
        dpkg-deb -x unicode-data_*.deb data
        sed -i 's|^_UNICODE_DIR = .*|_UNICODE_DIR = "data/usr/share/unicode"|; /^from six/d' re2/unicode.py
        make REBUILD_TABLES=1 re2/perl_groups.cc re2/unicode_casefold.cc re2/unicode_groups.cc
        rm -r data unicode-data_*.deb
        """,
        "make -j{slots} 'CXXFLAGS=-std=c++20 -Og -g --param=ggc-min-heapsize=1048576' obj/libre2.a",
        "obj/**/*.o obj/*.a",
    ),
    Project(
        "cmake-ninja",
        # The program and its largest test.
        "debian ninja-build 1.11.1 bookworm; CXXFLAGS='-std=c++11 -g --param=ggc-min-heapsize=1048576' cmake -G Ninja -B out",
        "cmake --build out -j {slots} --target ninja CMakeFiles/ninja_test.dir/src/build_test.cc.o",
        "out/**/*.o out/ninja",
    ),
    Project(
        "libtool-cppunit",
        "debian cppunit 1.15.1 bookworm; ./configure --disable-static --disable-doxygen CXXFLAGS='-g --param=ggc-min-heapsize=1048576'",
        "make -j{slots} -C src/cppunit",
        "src/cppunit/.libs/*.o src/cppunit/.libs/*.so",
    ),
    Project(
        "cargo-hexyl",
        "crate hexyl 0.14.0",
        "cargo build --frozen -j {slots}",
        "target/debug/build/*/*/out/*.rlib target/debug/hexyl",
    ),
    Project(
        "pip-contourpy",
        "debian contourpy 1.3.1 trixie",  # `pip download` would compile it, only to read its metadata.
        "pip install -v --no-index --no-deps --no-build-isolation --no-cache-dir --target installed"
        " -Cbuild-dir=out -Csetup-args=-Doptimization=0 -Ccompile-args=-j{slots} .",
        "out/src/**/*.o installed/**/*.so",
    ),
]

# For bash. Fills the folder $TOOLS.
TOOLS = r"""
"$PYTHON" -m venv python
python/bin/pip install pip==24.3.1 cmake==3.31.6 ninja==1.13.0 meson==1.6.1 meson-python==0.17.1 pybind11==2.13.6 \
    pyproject-metadata==0.9.0 packaging==24.2
mkdir -p apt/lists/partial
for suite in bookworm trixie; do
    apt-get indextargets --format "deb-src \$(REPO_URI) $suite main" 'Origin: Debian' 'Label: Debian'
done | sort -u >apt/list
printf 'Dir::%s "%s";\n' Etc::SourceList "$PWD/apt/list" Etc::SourceParts - State::Lists "$PWD/apt/lists" \
    Cache "$PWD/apt" >apt/conf
apt-get -c apt/conf update
"""

FUNCTIONS = r"""
unpack() { tar -xf "$1" --strip-components=1 --no-same-owner; }
debian() { apt-get -c "$TOOLS/apt/conf" source --tar-only --download-only "$1/$3"; unpack "$1_$2".orig.tar.*z; }
crate() {
    (cd / && cargo info "$1@$2")
    unpack "$(find "${CARGO_HOME:-$HOME/.cargo}/registry/cache" -name "$1-$2.crate" -print -quit)"
    printf '\n[workspace]\n' >>Cargo.toml
    mkdir -p .cargo
    cargo vendor --locked >vendor.toml
    mv vendor.toml .cargo/config.toml
}
"""
