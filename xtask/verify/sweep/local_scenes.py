"""The scenes of the verbs that need no server."""

from collections.abc import Callable, Collection

from trial import Trial, expect

TASKS = """
[task.upper]
command = "tr a-z A-Z < source > upper"
inputs = "source"
outputs = "upper"

[task.sorted]
command = "sort upper > sorted"
after = "upper"
inputs = "upper"
outputs = "sorted"
"""
COUNTED = "echo {} >> started; echo got {}"
PRINTED = "got x\ngot y\n"
SEAL = ["seal", "--keys=keys", "letter", "-o", "sealed"]
EXPORT = ["key", "export", "--keys=keys", "--export-password-file=password", "exported"]
IMPORT = ["key", "import", "--keys=others", "--export-password-file=password", "exported"]


def check_batch(trial: Trial, words: list[str], failures: Collection[int]) -> bool:
    """Returns whether the run has succeeded without a warning."""
    ran = trial.run_faulty(*words, failures=failures)
    expect(ran.has_failed or ran.out == PRINTED, f"success with the output {ran.out!r}")
    started = (trial.read("started") or "").split()
    expect(len(started) == len(set(started)), "a command has run twice")
    return not ran.has_failed and "cannot" not in ran.err


def map_arguments(trial: Trial) -> None:
    words = ["-k", "-j2", "--joblog=jobs", COUNTED, ":::", "x", "y"]
    if check_batch(trial, ["map", *words], (1, 2)):
        expect((trial.read("jobs") or "").count("\n") == 3, "success without a whole job log")
    expect(trial.run("map", "--resume-failed", "--rerun", *words) == PRINTED, "the resumed run has other output")


def map_results(trial: Trial) -> None:
    def saved() -> str:
        return "".join(sorted(path.read_text() for path in trial.folder.glob("results/**/stdout")))

    words = ["--results=results", "echo got {}", ":::", "x", "y"]
    expect(trial.run_faulty("map", *words).has_failed or saved() == PRINTED, "success without the results")
    trial.run("map", "--resume-failed", "--rerun", *words)
    expect(saved() == PRINTED, "the resumed run lacks results")


def map_resume(trial: Trial) -> None:
    words = ["-k", "test -e {} && echo got {}", ":::", "x", "y"]
    trial.write("x", "")
    trial.start("map", *words).finish([1])
    trial.write("y", "")
    check_batch(trial, ["map", "--resume-failed", *words], (1, 2))
    expect(trial.run("map", "--resume-failed", "--rerun", *words) == PRINTED, "the resumed run has other output")


def map_on(trial: Trial) -> None:
    trial.write("sent", "new")
    trial.write("returned", "old")
    words = ["map", "--on=exec:env", "--send={}", "--return=returned", "cp {} returned", ":::", "sent"]
    trial.check_replacement(words, "returned", lambda: trial.read("returned") == "new")


def parallel(trial: Trial) -> None:
    words = ["parallel", "-k", "--joblog", "jobs", COUNTED, ":::", "x", "y"]
    check_batch(trial, words, (1, 2, 255))
    expect(trial.run(*words) == PRINTED, "the next run has other output")


def run_tasks(trial: Trial) -> None:
    trial.write("tasks.toml", TASKS)
    trial.write("source", "a\n")
    trial.run("run", "tasks.toml")
    trial.write("source", "c\nb\n")
    ran = trial.run_faulty("run", "tasks.toml")
    expect(ran.has_failed or trial.read("sorted") == "B\nC\n", "success with a stale result")
    trial.run("run", "tasks.toml")
    expect(trial.read("sorted") == "B\nC\n", "the next run leaves a stale result")


def report(trial: Trial) -> None:
    trial.run("map", COUNTED, ":::", "x", "y")
    page = trial.run("report", "-o", "-")
    trial.write("page", "old")
    trial.check_replacement(["report", "-o", "page"], "page", lambda: (trial.folder / "page").read_text() == page)


def config(trial: Trial) -> None:
    trial.write("tripod.toml", "jobs = 7\n")
    trial.check_output("config")


def share(trial: Trial) -> None:
    words = ["share", "--", "sh", "-c", "echo once >> started; echo done"]
    trial.run("share", "--", "true")
    ran = trial.run_faulty(*words, failures=(2, 125, 126))
    expect(ran.has_failed or (ran.out, trial.read("started")) == ("done\n", "once\n"), "success without one whole run")
    expect(trial.run(*words) == "done\n", "the next run has other output")


def share_forget(trial: Trial) -> None:
    trial.run("share", "--", "true")
    trial.run_faulty("share", "forget")
    trial.run("share", "forget")
    trial.run("share", "--", "true")


def share_install(trial: Trial) -> None:
    words = ["share", "install", "--shims=shims", "sort"]
    trial.run(*words)
    new = trial.read("shims/sort")
    trial.run(*words, "--max-wait=1m")
    trial.check_replacement(words, "shims/sort", lambda: trial.read("shims/sort") == new)


def share_uninstall(trial: Trial) -> None:
    words = ["share", "uninstall", "--shims=shims"]
    trial.run("share", "install", "--shims=shims", "sort")
    trial.check_replacement(words, "shims/sort", lambda: trial.read("shims/sort") is None)


def seal_letter(trial: Trial) -> None:
    trial.write("letter", "dear")
    trial.write("password", "a long enough password\n")
    trial.run("key", "generate", "--keys=keys")
    trial.run(*SEAL)


def can_open(trial: Trial, keys: str = "keys") -> bool:
    return trial.run("open", "--keys", keys, "sealed") == trial.read("letter")


def key_generate(trial: Trial) -> None:
    trial.check_replacement(["key", "generate", "--keys=keys"], "keys", lambda: bool(trial.run("key", "show", "--keys=keys")))


def key_rotate(trial: Trial) -> None:
    seal_letter(trial)
    trial.check_replacement(["key", "rotate", "--keys=keys"], "keys", lambda: can_open(trial))


def key_export(trial: Trial) -> None:
    def has_the_key() -> bool:
        trial.run(*IMPORT)
        return can_open(trial, "others")

    seal_letter(trial)
    trial.run("key", "generate", "--keys=others")
    trial.check_replacement(EXPORT, "exported", has_the_key)


def key_import(trial: Trial) -> None:
    seal_letter(trial)
    trial.run(*EXPORT)
    trial.run("key", "generate", "--keys=others")
    trial.check_replacement(IMPORT, "others", lambda: can_open(trial, "others"))


def seal(trial: Trial) -> None:
    seal_letter(trial)
    trial.write("letter", "dearest" * 20_000)
    trial.check_replacement(SEAL, "sealed", lambda: can_open(trial), failures=[2])


def open_sealed(trial: Trial) -> None:
    seal_letter(trial)
    trial.write("opened", "old")
    words = ["open", "--keys=keys", "sealed", "-o", "opened"]
    trial.check_replacement(words, "opened", lambda: trial.read("opened") == "dear", failures=[2])


SCENES: dict[str, Callable[[Trial], None]] = {
    "map": map_arguments,
    "map-results": map_results,
    "map-resume": map_resume,
    "map-on": map_on,
    "parallel": parallel,
    "run": run_tasks,
    "report": report,
    "config": config,
    "share": share,
    "share-forget": share_forget,
    "share-install": share_install,
    "share-uninstall": share_uninstall,
    "key-generate": key_generate,
    "key-rotate": key_rotate,
    "key-export": key_export,
    "key-import": key_import,
    "seal": seal,
    "open": open_sealed,
}
