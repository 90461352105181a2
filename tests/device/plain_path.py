"""Counts instructions and local-memory accesses on the path of a short message, from the SASS of `hop`'s kernel.

    ringfleet codegen hop --arch sm_90 --dir DIR
    python3 tests/device/plain_path.py DIR [--list]

Needs NVRTC 13 on the library path and nvdisasm on the PATH, but no GPU. docs/internals/kernel.md explains the figures.
"""

import argparse
import ctypes
import re
import shutil
import subprocess
import sys
import tempfile
from collections import deque
from collections.abc import Collection, Iterable
from dataclasses import dataclass
from pathlib import Path


@dataclass(frozen=True)
class Landmark:
    """A step that the message must pass: an instruction with this opcode, from a line of `file` that contains `text`."""

    file: str
    text: str
    opcode: str


FIND_SET = Landmark("resolve.cuh", "s.set_known[at]", "LDS")
FIND_SHARD = Landmark("shards.cuh", "mul_high32(low, (u32)set.magic)", "IMAD")
# In the order of execution. The message is the first of its actor in the batch, and sends one tell to its own set.
MESSAGE = (
    Landmark("handle.cuh", "s.after[j] = (u16)after;", "STS"),
    FIND_SET,
    Landmark("run.cuh", "r.words[w] = memory[w];", "LD"),
    Landmark("hop.rs", "", "IMAD.WIDE"),
    Landmark("send.cuh", "return route_of(p, s, own, e.to_key);", "LDS.U16"),
    FIND_SHARD,
    Landmark("send.cuh", "s.routes[index]", "LDS"),
    Landmark("send.cuh", "atomicAdd(&s.out_tail[ring], 1)", "ATOMS"),
    Landmark("run.cuh", "stage_store(s, this_one, out.envelope);", "STS"),
    Landmark("run.cuh", "memory[w] = r.words[w];", "ST"),
)
# A round of the whole block that has such a message.
ROUND = (
    Landmark("rounds.cuh", "load_peer(&tails_of(p, me)[ring])", "LDG"),
    Landmark("rounds.cuh", "store_peer(tail_at(p, ring, me), tail)", "STG"),
    Landmark("rounds.cuh", "s.in_from[ring] = from;", "STS"),
    Landmark("rounds.cuh", "copy_async_16(&s.stage[", "LDGSTS"),
    FIND_SET,
    FIND_SHARD,
    Landmark("resolve.cuh", "if (known.index == index) return &known;", "LDS"),
    Landmark("resolve.cuh", "prefetch_l2(", "CCTL"),
    Landmark("resolve.cuh", "atomicExch(&s.bucket_head[", "ATOMS"),
    *MESSAGE,
    Landmark("rounds.cuh", "address_of(p, s, me, place) + q * 16", "ST"),
    Landmark("handle.cuh", "page[i] = value;", "ST"),
)

MAIN = "ringfleet_device.cu"
# `codegen` writes the options of nvcc. A result from NVRTC's cache would have no report.
NVRTC_OPTIONS = ["-default-device", "-device-int128", "--ptxas-options=-v", "--no-cache"]
# NVRTC has no system headers, and `codegen` leaves out the two that replace them (kernels/src/source.rs).
SYSTEM_HEADERS = {
    "stdint.h": "#pragma once\ntypedef unsigned char uint8_t;\ntypedef unsigned short uint16_t;\ntypedef unsigned int uint32_t;\n"
    "typedef unsigned long long uint64_t;\ntypedef int int32_t;\ntypedef long long int64_t;\n",
    "stddef.h": "#pragma once\ntypedef decltype(sizeof(0)) size_t;\n#define offsetof(type, field) __INTADDR__(&(((type *)0)->field))\n",
}


@dataclass(frozen=True)
class Instruction:
    text: str
    opcode: str
    is_conditional: bool
    targets: tuple[str, ...]
    # File and line, the innermost inlined function first.
    frames: tuple[tuple[str, int], ...]

    def always_calls(self) -> bool:
        return self.opcode.startswith("CALL") and not self.is_conditional

    def is_local(self) -> bool:
        return self.opcode.startswith(("LDL", "STL"))


def parse(sass: str) -> tuple[list[Instruction], list[list[int]]]:
    """Reads the output of `nvdisasm -c -gi`. Returns the instructions, and the successors of each. A call returns."""
    code: list[Instruction] = []
    labels: dict[str, int] = {}
    frames: list[tuple[str, int]] = []
    starts_frames = True
    for line in sass.splitlines():
        if found := re.match(r'\s*//## File "([^"]*)", line (\d+)', line):
            frames = [*([] if starts_frames else frames), (Path(found[1]).name, int(found[2]))]
            starts_frames = False
        elif found := re.match(r"(\.L_\w+):", line):
            labels[found[1]] = len(code)
        elif found := re.match(r"\s*/\*[0-9a-f]+\*/\s+((@\S+\s+)?(\S+?)(\s.*)?)\s*;", line):
            text, guard, opcode, operands = found.groups("")
            targets = tuple(re.findall(r"\.L_\w+", operands)) if opcode.startswith(("BRA", "BRX")) else ()
            has_condition = opcode.startswith("BRA") and "," in operands
            code.append(Instruction(text, opcode, bool(guard) or has_condition, targets, tuple(frames)))
            starts_frames = True
    successors = []
    for at, instruction in enumerate(code):
        leaves = instruction.opcode.startswith(("BRA", "BRX", "RET", "EXIT")) and not instruction.is_conditional
        following = [] if leaves or at + 1 == len(code) else [at + 1]
        successors.append(following + [labels[target] for target in instruction.targets])
    return code, successors


class Kernel:
    def __init__(self, sass: str, sources: dict[str, str]) -> None:
        self.code, self.successors = parse(sass)
        self.sources = sources
        self.predecessors: list[list[int]] = [[] for _ in self.code]
        for at, successors in enumerate(self.successors):
            for successor in successors:
                self.predecessors[successor].append(at)
        self.entry_function = reachable([0], self.successors, set(range(len(self.code))))

    def find(self, landmark: Landmark) -> set[int]:
        lines = enumerate(self.sources.get(landmark.file, "").splitlines(), 1)
        numbers = {number for number, line in lines if landmark.text in line}

        def matches(instruction: Instruction) -> bool:
            is_there = (file == landmark.file and (line in numbers or not landmark.text) for file, line in instruction.frames)
            return instruction.opcode.startswith(landmark.opcode) and not instruction.is_local() and any(is_there)

        found = {at for at in self.entry_function if matches(self.code[at])}
        if not found:
            sys.exit(f"the kernel has no instruction for {landmark}; if the source has changed, update the landmark")
        return found

    def cycles_through(self, at: int, within: set[int]) -> set[int]:
        return reachable([at], self.successors, within) & reachable([at], self.predecessors, within)

    def innermost_loop(self, steps: list[set[int]]) -> tuple[set[int], set[int]]:
        """The smallest loop that has all steps, and its entries."""
        found = None
        within = self.entry_function
        while True:
            loops = (self.cycles_through(at, within) for at in sorted(steps[0] & within))
            loop = next((loop for loop in loops if all(loop & step for step in steps)), None)
            if loop is None:
                return found or sys.exit("no loop has all landmarks")
            entries = {at for at in loop if not loop.issuperset(self.predecessors[at])}
            found, within = (loop, entries), loop - entries

    def shortest_pass(self, steps: list[set[int]], within: set[int], entries: set[int]) -> list[int]:
        """The shortest way from a loop's entry back to it, through the steps in order."""
        before: dict[tuple[int, int], tuple[int, int] | None] = {(at, 0): None for at in sorted(entries)}
        queue = deque(before)
        while queue:
            at, done = state = queue.popleft()
            done += done < len(steps) and at in steps[done]
            for successor in self.successors[at]:
                if successor in entries and done == len(steps):
                    path = [state]
                    while (previous := before[path[-1]]) is not None:
                        path.append(previous)
                    return [at for at, _ in reversed(path)]
                if successor in within and successor not in entries and (successor, done) not in before:
                    before[successor, done] = state
                    queue.append((successor, done))
        sys.exit("no path without a call passes all landmarks in order")


def reachable(starts: Iterable[int], edges: list[list[int]], within: set[int]) -> set[int]:
    seen = set(starts)
    stack = list(seen)
    while stack:
        for at in edges[stack.pop()]:
            if at in within and at not in seen:
                seen.add(at)
                stack.append(at)
    return seen


def compile_unit(main: str, headers: dict[str, str], options: list[str]) -> tuple[bytes, str]:
    """Compiles as a device does. Returns the cubin and the report of ptxas."""
    try:
        nvrtc = ctypes.CDLL("libnvrtc.so.13")
    except OSError as error:
        sys.exit(f"NVRTC 13 is not on the library path (pip install nvidia-cuda-nvrtc==13.0.88): {error}")
    program = ctypes.c_void_p()

    def strings(texts: Collection[str]) -> object:
        return (ctypes.c_char_p * len(texts))(*(text.encode() for text in texts))

    def result(name: str) -> bytes:
        size = ctypes.c_size_t()
        getattr(nvrtc, f"nvrtcGet{name}Size")(program, ctypes.byref(size))
        buffer = ctypes.create_string_buffer(size.value)
        getattr(nvrtc, f"nvrtcGet{name}")(program, buffer)
        return buffer.raw

    nvrtc.nvrtcCreateProgram(ctypes.byref(program), main.encode(), MAIN.encode(), len(headers), strings(headers.values()), strings(headers))
    status = nvrtc.nvrtcCompileProgram(program, len(options), strings(options))
    log = result("ProgramLog").decode()
    if status != 0:
        sys.exit(f"NVRTC failed with code {status}: {log}")
    return result("CUBIN"), log


def disassemble(cubin: bytes) -> str:
    with tempfile.NamedTemporaryFile(suffix=".cubin") as file:
        Path(file.name).write_bytes(cubin)
        return subprocess.run(["nvdisasm", "-c", "-gi", file.name], check=True, stdout=subprocess.PIPE, text=True).stdout


def compile_folder(folder: Path) -> tuple[str, str, dict[str, str]]:
    """Compiles what `ringfleet codegen` wrote. Returns the SASS, the report of ptxas and the headers."""
    if not shutil.which("nvdisasm"):
        sys.exit("nvdisasm is not on the PATH (pip install nvidia-cuda-nvdisasm)")
    try:
        options = [option for option in (folder / "sm_90.options").read_text().split() if not option.startswith("-I")]
        headers = SYSTEM_HEADERS | {file.name: file.read_text() for file in (folder / "include").iterdir()}
        source = (folder / MAIN).read_text()
    except OSError as error:
        sys.exit(f"{folder} is not the output of `ringfleet codegen TYPE --arch sm_90`: {error}")
    cubin, log = compile_unit(source, headers, list(dict.fromkeys(options + NVRTC_OPTIONS)))
    return disassemble(cubin), log, headers


def report_loop(kernel: Kernel, name: str, landmarks: Iterable[Landmark], lists: bool) -> None:
    steps = [kernel.find(landmark) for landmark in landmarks]
    loop, entries = kernel.innermost_loop(steps)
    without_calls = {at for at in loop if not kernel.code[at].always_calls()}
    path = kernel.shortest_pass(steps, without_calls, entries)
    call_free = {at for entry in entries for at in kernel.cycles_through(entry, without_calls)}
    for part, places in ("path", path), ("call_free", call_free), ("loop", loop):
        opcodes = [kernel.code[at].opcode for at in places]
        print(f"{name}.{part}.instructions {len(opcodes)}")
        print(f"{name}.{part}.local_loads {sum(opcode.startswith('LDL') for opcode in opcodes)}")
        print(f"{name}.{part}.local_stores {sum(opcode.startswith('STL') for opcode in opcodes)}")
    for at in sorted(call_free):
        if lists and (instruction := kernel.code[at]).is_local():
            lines = " ".join(f"{file}:{line}" for file, line in instruction.frames)
            print(f"# {'path' if at in path else '':4} {instruction.text:32} {lines}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("dir", type=Path, help="the folder that `ringfleet codegen` wrote")
    parser.add_argument("--list", action="store_true", help="also print the local accesses of call-free passes, with their source lines")
    args = parser.parse_args()
    sass, log, headers = compile_folder(args.dir)

    def figures(unit: str) -> list[int]:
        return [int(number) for number in re.findall(rf"(\d+) {unit}", log)]

    print("registers", max(figures("registers")))
    print("stack_bytes", max(figures("bytes (?:stack frame|cumulative stack)")))
    print("spill_store_bytes", sum(figures("bytes spill stores")))
    print("spill_load_bytes", sum(figures("bytes spill loads")))
    kernel = Kernel(sass, headers)
    report_loop(kernel, "message", MESSAGE, args.list)
    report_loop(kernel, "round", ROUND, args.list)


if __name__ == "__main__":
    main()
