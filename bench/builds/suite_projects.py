"""The test runners, and a small generated suite for each.

The tests take their memory slowly and then sleep, so they need little processor time. Only tsc and clang-tidy compute.
"""

import json
from typing import NamedTuple

WORKERS = 6
TESTS = 12
TEST_MIB = 160  # A test grows to this in one second, and holds it for another.
TIMEOUT_SECONDS = (
    6  # Enough for a test on a busy machine, but not for one that waits for two others.
)


class Suite(NamedTuple):
    name: str
    tools: str  # A key of TOOLS.
    files: dict[str, str]  # Contents by path. @FOLDER@ stands for the suite's folder.
    command: str  # Runs without a shell, so that Tripod sees the runner.
    prepare: str = ""  # For bash. Runs once among the files, and is not timed.
    must_finish: bool = False  # Even in the tight container.
    advice: str = (
        ""  # The option for fewer workers, which the message of a kill must name.
    )


# For bash. Each fills the current folder, and leaves its programs in bin.
TOOLS = {
    "nextest": """
        version=0.9.143
        mkdir bin
        if [[ $(cargo-nextest --version) == "cargo-nextest $version "* ]]; then
            cp "$(command -v cargo-nextest)" bin
        else
            cargo install --locked --root . "cargo-nextest@$version"
        fi
    """,
    "ctest": """
        "$PYTHON" -m pip install --target . cmake==3.31.6
        rm -r bin
        ln -s cmake/data/bin bin
    """,
    "node": """
        echo '{}' >package.json
        npm install --no-audit --no-fund jest@29.7.0 typescript@5.6.3 pnpm@9.15.9
        ln -s node_modules/.bin bin
    """,
    "pytest": """
        "$PYTHON" -m venv .
        bin/pip install pytest==8.3.4 pytest-xdist==3.6.1 pytest-timeout==2.3.1 execnet==2.1.1
    """,
    # The wheel lacks the script, so that comes from Debian.
    "clang-tidy": """
        "$PYTHON" -m pip install --target . clang-tidy==19.1.0.1
        rm -r bin
        ln -s clang_tidy/data/bin bin
        apt-get download clang-tidy-14=1:14.0.6-12
        dpkg-deb -x clang-tidy-14_*.deb debian
        cp debian/usr/lib/llvm-14/bin/run-clang-tidy bin
        chmod +x bin/*
    """,
}

RUST_HOLD = f"""
fn hold() {{
    let mut memory = Vec::new();
    for _ in 0..20 {{
        memory.push(std::hint::black_box(vec![1u8; ({TEST_MIB} << 20) / 20]));
        std::thread::sleep(std::time::Duration::from_millis(50));
    }}
    std::thread::sleep(std::time::Duration::from_secs(1));
}}
"""

C_TEST = f"""
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

int main(void) {{
    size_t bytes = ({TEST_MIB} << 20) / 20;
    for (int step = 0; step < 20; step++) {{
        memset(malloc(bytes), 1, bytes);
        usleep(50000);
    }}
    return sleep(1);
}}
"""

JEST_TEST = f"""
const sleep = milliseconds => new Promise(resolve => setTimeout(resolve, milliseconds));

test("holds memory", async () => {{
    // `process.stdout` is the worker's own, so it outlives the sandbox of this file.
    const memory = (process.stdout.memory ??= []);
    for (let step = 0; step < 20; step++) {{
        memory[step] ??= Buffer.alloc(({TEST_MIB} << 20) / 20, 1);
        await sleep(50);
    }}
    await sleep(1000);
}});
"""

JEST_RELEASE = """
afterAll(() => {
    process.stdout.memory.length = 0;
    require("v8").setFlagsFromString("--expose-gc");
    require("vm").runInNewContext("gc")();
});
"""

PYTHON_TEST = f"""
import time

import pytest


@pytest.fixture(scope="@SCOPE@")
def memory():
    blocks = []
    yield blocks
    blocks.clear()


@pytest.mark.parametrize("number", range({TESTS}))
def test_holds_memory(memory, number):
    for _ in range(20):
        if len(memory) < 20:
            memory.append(b"x" * (({TEST_MIB} << 20) // 20))
        time.sleep(0.05)
    time.sleep(1)
"""

NEXTEST_CONFIG = {
    ".config/nextest.toml": f'[profile.default]\nslow-timeout = {{ period = "{TIMEOUT_SECONDS}s", terminate-after = 1 }}\n'
}
NEXTEST = f"cargo nextest run --offline --no-fail-fast --build-jobs {WORKERS} --test-threads {WORKERS}"
PARTS = [f"part{number}" for number in range(WORKERS)]


def manifest(name: str, rest: str) -> str:
    return f'[package]\nname = "{name}"\nversion = "0.1.0"\nedition = "2021"\n{rest}\n'


def nextest() -> Suite:
    tests = "".join(
        f"#[test]\nfn holds_{number}() {{ hold() }}\n" for number in range(TESTS)
    )
    files = {
        "Cargo.toml": manifest("suite", "[workspace]"),
        "src/lib.rs": f"#![cfg(test)]\n{RUST_HOLD}{tests}",
    }
    return Suite(
        "nextest",
        "nextest",
        files | NEXTEST_CONFIG,
        NEXTEST,
        prepare="cargo test --offline --no-run",
    )


def nextest_compile() -> Suite:
    """The tests are tiny, but a macro makes each rustc large."""
    macro = "#[proc_macro]\npub fn large(input: proc_macro::TokenStream) -> proc_macro::TokenStream { hold(); input }\n"
    files = {
        "Cargo.toml": f'[workspace]\nresolver = "2"\nmembers = {json.dumps(PARTS)}\n',
        "large/Cargo.toml": manifest("large", "[lib]\nproc-macro = true\ntest = false"),
        "large/src/lib.rs": RUST_HOLD + macro,
    }
    for part in PARTS:
        files[f"{part}/Cargo.toml"] = manifest(
            part, '[dependencies]\nlarge = { path = "../large" }'
        )
        files[f"{part}/src/lib.rs"] = "large::large! { #[test] fn passes() {} }\n"
    return Suite(
        "nextest-compile", "nextest", files | NEXTEST_CONFIG, NEXTEST, must_finish=True
    )


def ctest(name: str, has_timeout: bool) -> Suite:
    lines = [
        "cmake_minimum_required(VERSION 3.20)",
        "project(suite C)",
        "enable_testing()",
        "add_executable(unit_test unit_test.c)",
    ]
    for number in range(TESTS):
        lines.append(f"add_test(NAME holds_{number} COMMAND unit_test {number})")
        if has_timeout:
            lines.append(
                f"set_tests_properties(holds_{number} PROPERTIES TIMEOUT {TIMEOUT_SECONDS})"
            )
    files = {"CMakeLists.txt": "\n".join(lines), "unit_test.c": C_TEST}
    command = f"ctest --test-dir out -j {WORKERS}"
    return Suite(
        name,
        "ctest",
        files,
        command,
        prepare="cmake -B out; cmake --build out",
        must_finish=not has_timeout,
    )


def jest(name: str, keeps_memory: bool) -> Suite:
    settings = {
        "testTimeout": TIMEOUT_SECONDS * 1000,
        "transform": {},
        "cacheDirectory": "<rootDir>/cache",
        "watchman": False,
    }
    files = {
        f"holds{number}.test.js": JEST_TEST + ("" if keeps_memory else JEST_RELEASE)
        for number in range(TESTS)
    }
    files["package.json"] = json.dumps({"jest": settings})
    return Suite(
        name,
        "node",
        files,
        f"jest --maxWorkers={WORKERS}",
        advice="--maxWorkers" if keeps_memory else "",
    )


def pytest(name: str, keeps_memory: bool) -> Suite:
    files = {
        "pytest.ini": f"[pytest]\ntimeout = {TIMEOUT_SECONDS}\n",
        "test_memory.py": PYTHON_TEST.replace(
            "@SCOPE@", "session" if keeps_memory else "function"
        ),
    }
    return Suite(
        name,
        "pytest",
        files,
        f"pytest -n {WORKERS} --tb=line",
        advice="-n" if keeps_memory else "",
    )


def tsc_monorepo() -> Suite:
    """Most of the memory goes into checking the declarations of the DOM."""
    files = {
        "package.json": '{"private": true}',
        "pnpm-workspace.yaml": "packages: ['part*']\n",
        ".npmrc": "update-notifier=false\n",
    }
    for part in PARTS:
        files[f"{part}/package.json"] = json.dumps(
            {"name": part, "scripts": {"build": "tsc"}}
        )
        files[f"{part}/tsconfig.json"] = json.dumps(
            {"compilerOptions": {"strict": True, "lib": ["es2020", "dom"], "types": []}}
        )
        files[f"{part}/index.ts"] = "export const title: string = document.title;\n"
    return Suite(
        "tsc-monorepo",
        "node",
        files,
        f"pnpm --recursive --workspace-concurrency={WORKERS} run build",
        must_finish=True,
    )


def run_clang_tidy() -> Suite:
    files = {
        f"{part}.cpp": "#include <bits/stdc++.h>\nint main() {}\n" for part in PARTS
    }
    commands = [
        {
            "directory": "@FOLDER@",
            "file": name,
            "command": f"/usr/bin/c++ -std=c++20 -c {name}",
        }
        for name in files
    ]
    files |= {
        "compile_commands.json": json.dumps(commands),
        ".clang-tidy": "Checks: '-*,misc-unused-alias-decls'\n",
    }
    return Suite(
        "run-clang-tidy",
        "clang-tidy",
        files,
        f"run-clang-tidy -clang-tidy-binary clang-tidy -p . -j {WORKERS}",
        must_finish=True,
    )


SUITES = [
    nextest(),
    nextest_compile(),
    ctest("ctest", has_timeout=False),
    ctest("ctest-timeout", has_timeout=True),
    jest("jest", keeps_memory=False),
    jest("jest-keeps", keeps_memory=True),
    pytest("xdist", keeps_memory=False),
    pytest("xdist-keeps", keeps_memory=True),
    tsc_monorepo(),
    run_clang_tidy(),
]
