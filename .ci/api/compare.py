"""Usage: compare.py RELEASED CURRENT, two folders with rustdoc's JSON. Exits with 1 on a break."""

import gc
import sys
from pathlib import Path

from contract import breaks
from rustdoc import Workspace

ADVICE = """
These changes break programs that were written for the released API.
Keep a renamed item under its old path with `pub use`.
If a released type must grow, freeze it as a facade that converts into a private type."""


def main(folders: list[str]) -> int:
    # The JSON is millions of objects that all stay alive; collecting them takes most of the time.
    gc.disable()
    released, current = (Workspace(sorted(Path(it).glob("*.json"))) for it in folders)
    if not released.public:
        sys.exit(f"no API in {folders[0]}")
    found = breaks(released, current)
    if found:
        print(*found, ADVICE, sep="\n")
        return 1
    print(f"public API: all {len(released.public)} released paths keep working")
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
