"""Prints the runs of one build, and judges them."""

from runner import Run


class Table:
    def __init__(self, title: str, products: dict[str, str]) -> None:
        self.products = products
        self.holds = True
        print(
            f"{title}\n  {'':18} seconds   CPU s  ratio  kills  peak, MiB  outputs",
            flush=True,
        )

    def add(
        self, run: Run, baseline: Run | None = None, may_be_killed: bool = False
    ) -> bool:
        """Returns whether the run has finished, with no kill and the expected outputs."""
        differing = sorted(
            {name for name, _ in run.products.items() ^ self.products.items()}
        )
        is_good = not (run.failure or run.kills or differing)
        is_allowed = is_good or (may_be_killed and run.kills > 0)
        self.holds &= is_allowed
        ratio = f"{run.seconds / baseline.seconds:.3f}" if baseline and is_good else ""
        outputs = run.failure or (
            f"{len(differing)} differ, such as {differing[0]}" if differing else "same"
        )
        figures = f"{run.seconds:7.2f} {run.cpu_seconds:7.1f} {ratio:>6} {run.kills:6} {run.peak_bytes >> 20:10}"
        print(
            f"  {run.label:18} {figures}  {outputs}{'' if is_allowed else '  FAILED'}",
            *run.messages,
            sep="\n      ",
            flush=True,
        )
        return is_good
