"""Ten kinds of program, which take their memory in different ways. Each holds about 100 MiB, or none of its own."""

from pathlib import Path

# Before each Python program. `hold` waits until Tripod has measured, and `in_forks` runs a function in four forks.
PRELUDE = """
import mmap, os, sys, threading, time
MIB = 1 << 20
def hold(): time.sleep(3)
def filled(mib): return bytearray(b"x") * (mib * MIB)
def fill(memory): memory[::4096] = bytes(len(memory) // 4096)
def mapped(path): return mmap.mmap(os.open(path, os.O_RDONLY), 0, prot=mmap.PROT_READ)
def in_forks(work):
    for _ in range(4):
        if os.fork() == 0:
            kept = work(); hold(); os._exit(0)
    for _ in range(4): os.wait()
"""

# The arguments of each program are a file on a disk, a file in a tmpfs, and a free name there.
PYTHON = {
    "threads": "held = filled(100)\nfor _ in range(16): threading.Thread(target=hold).start()",
    "forks that share": "held = filled(100); in_forks(lambda: None)",
    "forks that copy": "held = filled(20); in_forks(lambda: fill(held))",
    "shared memory": "held = mmap.mmap(-1, 100 * MIB); fill(held); in_forks(lambda: held[::4096])",
    "a child before its exec": "held = filled(100); os.mkfifo(sys.argv[3]); os.system(f'(sleep 3; : >{sys.argv[3]}) &')\n"
    "os.posix_spawn('/bin/true', ['true'], {}, file_actions=[(os.POSIX_SPAWN_OPEN, 0, sys.argv[3], os.O_RDONLY, 0)])",
    "a mapped file": "held = mapped(sys.argv[1]); held[::4096]; hold()",
    "an index in a tmpfs": "held = mapped(sys.argv[2]); held[::4096]; hold()",
    "a file in a tmpfs": "with open(sys.argv[3], 'wb') as file:\n  for _ in range(100): file.write(filled(1)); time.sleep(0.005)\nhold()",
}
JAVA = """public class Hold {
    public static void main(String[] arguments) throws Exception {
        byte[][] held = new byte[600][100_000];
        Thread.sleep(3000);
        System.exit(held[0][0]);
    }
}"""
NODE = "const held = Buffer.alloc(80 << 20, 1); setTimeout(() => process.exit(held[0] - 1), 3000)"


def write(folder: Path) -> dict[str, str]:
    """Writes the programs, and returns the command line of each kind."""
    commands = {"a JVM": "java -Xmx100m -XX:-UsePerfData Hold.java", "Node": "node hold.js"}
    (folder / "Hold.java").write_text(JAVA)
    (folder / "hold.js").write_text(NODE)
    for number, (kind, program) in enumerate(PYTHON.items()):
        (folder / f"{number}.py").write_text(PRELUDE + program)
        commands[kind] = f"python3 {number}.py"
    return commands
