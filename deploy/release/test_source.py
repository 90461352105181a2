"""Installs a checkout, a git URL and a source distribution with pip, against a `cargo` that compiles nothing. Needs deploy/requirements.txt."""

import json
import os
import shutil
import subprocess
import sys
import tarfile
import tempfile
import unittest
from importlib import metadata
from pathlib import Path

import tomli

ROOT = Path(__file__).resolve().parents[2]
CARGO = """#!/bin/sh
echo "$*" >>"$0.calls"
echo 'a line of a build script'
echo '{"reason": "build-finished"}'
echo "{\\"filenames\\": [\\"$0.built/ringfleet\\", \\"$0.built/libringfleet_python.so\\"]}"
"""


def run(*command, **options):
    return subprocess.run(command, capture_output=True, text=True, check=False, **options)


class Source(unittest.TestCase):
    def setUp(self):
        self.folder = Path(tempfile.mkdtemp())
        self.addCleanup(shutil.rmtree, self.folder)
        self.tools = self.folder / "tools"
        (self.tools / "cargo.built").mkdir(parents=True)
        self.tool("cargo", CARGO)
        self.tool("cargo.built/ringfleet", "#!/bin/sh\necho the command\n")
        self.tool("cargo.built/libringfleet_python.so", "the extension")
        self.tool("rustc", "#!/bin/sh\necho rustc 1.100.0\n")
        for name in ("cc", "c++", "make", "pkg-config"):
            self.tool(name, "#!/bin/sh\n")
        self.env = {"PATH": str(self.tools), "PYTHONDONTWRITEBYTECODE": "1"}

    def tool(self, name, text):
        (self.tools / name).write_text(text)
        (self.tools / name).chmod(0o755)

    def calls(self):
        file = self.tools / "cargo.calls"
        return file.read_text().splitlines() if file.exists() else []

    def pip(self, *arguments, **variables):
        options = ["--isolated", "--no-index", "--no-build-isolation", "--no-cache-dir", "--no-compile"]
        options += ["--ignore-installed", "--target", self.folder / "installed"]
        return run(sys.executable, "-m", "pip", "install", *options, *arguments, env=self.env | variables)

    def assert_installs(self, source, **variables):
        installed = self.pip(source, **variables)
        self.assertEqual(installed.returncode, 0, installed.stderr)
        folder = self.folder / "installed"
        self.assertEqual(run(folder / "bin/ringfleet").stdout, "the command\n")
        self.assertEqual((folder / "ringfleet/_native.abi3.so").read_text(), "the extension")
        package = run("git", "ls-files", cwd=ROOT / "ctl/python/python").stdout.split()
        self.assertEqual([it for it in package if not (folder / it).exists()], [])
        (found,) = metadata.distributions(path=[str(folder)])
        project = tomli.loads((ROOT / "ctl/python/pyproject.toml").read_text())["project"]
        self.assertEqual(
            found.version, tomli.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]["version"]
        )
        self.assertEqual(found.metadata["Requires-Python"], project["requires-python"])
        self.assertEqual(set(found.metadata.get_all("Provides-Extra")), set(project["optional-dependencies"]))
        self.assertIn("Tag: cp310-abi3-linux_", found.read_text("WHEEL"))
        (call,) = self.calls()
        return call

    def test_a_checkout_gives_the_package_and_the_command_from_one_build(self):
        call = self.assert_installs(ROOT)
        self.assertIn("--locked -p ringfleet -p ringfleet-python --profile release", call)
        self.assertIn("--features=ringfleet/kafka", call)

    def test_a_git_url_does_and_takes_a_profile_and_features(self):
        path = f"{self.tools}:{Path(shutil.which('git')).parent}"
        settings = {"RINGFLEET_BUILD_PROFILE": "dev", "RINGFLEET_BUILD_FEATURES": "avro"}
        call = self.assert_installs(f"git+{self.committed().as_uri()}", PATH=path, **settings)
        self.assertIn("--profile dev --features=ringfleet/avro --message-format", call)

    def committed(self):
        """A repository with the files as they are now."""
        copy = self.folder / "repository"
        git = ["git", "-c", "user.name=test", "-c", "user.email=test@example.com", f"--git-dir={copy}/.git"]
        subprocess.run(["git", "init", "--quiet", copy], check=True)
        for arguments in (["add", "--all"], ["commit", "--quiet", "--message=all"]):
            subprocess.run([*git, f"--work-tree={ROOT}", *arguments], check=True)
        return copy

    def test_a_source_distribution_does_and_has_the_whole_workspace(self):
        built = run(
            sys.executable, "-m", "hatchling", "build", "-t", "sdist", "-d", self.folder, cwd=ROOT, env=self.env
        )
        self.assertEqual((built.returncode, self.calls()), (0, []), built.stderr)
        (archive,) = self.folder.glob("*.tar.gz")
        with tarfile.open(archive) as files:
            names = {name.partition("/")[2] for name in files.getnames()}
        members = json.loads(run("cargo", "metadata", "--no-deps", "--format-version=1", cwd=ROOT).stdout)["packages"]
        folders = [os.path.dirname(member["manifest_path"]) for member in members]
        tracked = run("git", "ls-files", "-z", "Cargo.lock", ".cargo", *folders, cwd=ROOT).stdout.split("\0")[:-1]
        self.assertGreater(len(tracked), 1000)
        self.assertEqual([it for it in tracked if it not in names], [])
        self.assert_installs(archive)

    def assert_refused(self, arguments, causes, **variables):
        refused = self.pip(*arguments, **variables)
        self.assertEqual((refused.returncode, self.calls()), (1, []), refused.stderr)
        self.assertNotIn("Traceback", refused.stderr)
        self.assertEqual([it for it in causes if it not in refused.stderr], [], refused.stderr)
        return refused.stderr

    def test_all_that_is_missing_is_named_before_anything_is_compiled(self):
        causes = ["rustup.rs", "a C compiler", "a C++ compiler", "make", "pkg-config", "OpenSSL", "zlib"]
        self.assert_refused([ROOT], [*causes, "RINGFLEET_BUILD_FEATURES=avro,grpc,protobuf"], PATH=str(self.folder))

    def test_an_old_rust_a_broken_compiler_and_a_missing_library_are_named(self):
        self.tool("rustc", "#!/bin/sh\necho rustc 1.9.0\n")
        self.tool("broken", "#!/bin/sh\nexit 1\n")
        self.tool("pkg-config", '#!/bin/sh\n[ "$2" = zlib ]\n')
        said = self.assert_refused([ROOT], ["instead of rustc 1.9.0", "a C compiler", "libssl-dev"], CC="broken -O2")
        self.assertNotIn("zlib", said)

    def test_an_editable_install_is_sent_to_the_package(self):
        self.assert_refused(["--editable", ROOT], ["pip install -e ctl/python"])

    def test_a_failed_build_fails_the_install(self):
        self.tool("cargo", "#!/bin/sh\necho no space left >&2\nexit 101\n")
        self.assert_refused([ROOT], ["no space left", "Cargo could not build"])


if __name__ == "__main__":
    unittest.main()
