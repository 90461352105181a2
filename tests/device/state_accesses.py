"""Counts the bytes that a kernel's SASS loads and stores around a handler, to show whether it copies the actor's state.

    ringfleet codegen node/selftest/src/card/selftest.card.rfpk --arch sm_90 --dir DIR
    python3 tests/device/state_accesses.py DIR

The kernel must have one type, whose handlers add `f64` values. Needs what plain_path.py needs. Each instruction counts once, in a loop too.

    record    what `run_actor` loads of a record before it calls a handler
    handlers  all their instructions
    saving    the copy that a set with `on_failure: skip` goes back to
    forced    the part of that copy which lies on the shortest pass through the loop of a message
    object    all instructions, if DIR holds the handlers of a linked kernel
"""

import argparse
import re
from collections.abc import Iterable
from pathlib import Path

from plain_path import Instruction, Kernel, Landmark, compile_folder, parse

LOAD_RECORD = Landmark("run.cuh", "r.words[w] = memory[w];", "LD")
SAVE_STATE = Landmark("run.cuh", "copy_words<SAVED_WORDS>(saved,", "LD")
HANDLE = Landmark("run.cuh", "Held<A>::handle(", "DADD")
# A record's address is generic, so LD and ST reach it.
ACCESSES = {"memory_loads": ("LD", "LDG"), "memory_stores": ("ST", "STG"), "stack_loads": ("LDL",), "stack_stores": ("STL",)}


def width(opcode: str) -> int:
    bits = re.search(r"\.[US]?(8|16|64|128)\b", opcode)
    return int(bits[1]) // 8 if bits else 4


def report(name: str, code: Iterable[Instruction]) -> None:
    opcodes = [instruction.opcode for instruction in code]
    for access, names in ACCESSES.items():
        print(f"{name}.{access} {sum(width(opcode) for opcode in opcodes if opcode.split('.')[0] in names)}")


def report_kernel(kernel: Kernel) -> None:
    def from_line(landmark: Landmark, places: Iterable[int]) -> list[Instruction]:
        lines = enumerate(kernel.sources[landmark.file].splitlines(), 1)
        frames = {(landmark.file, number) for number, line in lines if landmark.text in line}
        return [kernel.code[at] for at in places if frames.intersection(kernel.code[at].frames)]

    for name, landmark in ("record", LOAD_RECORD), ("handlers", HANDLE), ("saving", SAVE_STATE):
        report(name, from_line(landmark, range(len(kernel.code))))
    steps = [kernel.find(landmark) for landmark in (LOAD_RECORD, HANDLE)]
    report("forced", from_line(SAVE_STATE, kernel.shortest_pass(steps, *kernel.innermost_loop(steps))))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("dir", type=Path, help="the folder that `ringfleet codegen` wrote")
    sass, _, headers = compile_folder(parser.parse_args().dir)
    if "rf_handle_" in sass:
        report("object", parse(sass)[0])
    else:
        report_kernel(Kernel(sass, headers))


if __name__ == "__main__":
    main()
