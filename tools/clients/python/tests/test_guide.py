"""Installs the package by the commands of docs/guide/python.md, and runs the page's examples."""

import re
import shutil
import subprocess
import sys
from pathlib import Path

from golden import ROOT
from servers import environment, program
from shells import Case

import quoin

GUIDE = (ROOT / "docs/guide/python.md").read_text(encoding="utf-8")
RELEASED_GUIDE = (ROOT / "tests/releases/last_release/python.md").read_text(encoding="utf-8")
PACKAGE = "tools/clients/python"


def blocks(language, guide):
    return re.findall(f"```{language}\n(.*?)```", guide, re.DOTALL)


class Guide(Case):
    def test_installation_and_examples(self):
        self.follow(GUIDE)

    def test_the_guide_of_the_last_release_still_works(self):
        self.follow(RELEASED_GUIDE)

    def follow(self, guide):
        plain, secure = self.cluster(), self.cluster(tls=True)
        home = secure.folder
        env = {k: v for k, v in environment().items() if not k.startswith(("PYTHON", "GIT_"))}
        programs = Path(program("quoin")).parent
        env |= {"PATH": f"{home}/venv/bin:{programs}:{env['PATH']}", "SHOP_PASSWORD": "secret"}

        def run(*command, cwd=home):
            done = subprocess.run(
                command, cwd=cwd, env=env, capture_output=True, text=True, check=False
            )
            self.assertEqual(done.returncode, 0, f"{command}\n{done.stdout}{done.stderr}")
            return done.stdout

        # A repository of its own includes uncommitted changes, and is small.
        checkout = home / "checkout"
        shutil.copytree(ROOT / PACKAGE, checkout / PACKAGE)
        git = ["git", "-c", "user.name=test", "-c", "user.email=", "-c", "commit.gpgsign=false"]
        for arguments in (["init"], ["add", "."], ["commit", "-m", "Add the package"]):
            run(*git, *arguments, cwd=checkout)
        run(sys.executable, "-m", "venv", "venv")
        (packages,) = home.glob("venv/lib/*/site-packages")

        commands = blocks("sh", guide)[0].splitlines()
        self.assertEqual(len(commands), 3)
        for command in commands:
            for installed in packages.glob("quoin*"):
                shutil.rmtree(installed)
            run("sh", "-c", command.replace("URL", checkout.as_uri()), cwd=checkout)
            self.assertIn(str(packages), run("python", "-c", "import quoin; print(quoin.__file__)"))
            self.assertTrue((packages / "quoin/py.typed").exists())

        files = [secure.pki / name for name in ("ca.crt", "client.crt", "client.key")]
        self.connect(secure.addresses, tls=quoin.tls_context(*files)).get("ready")
        secure.enable_auth()
        examples = "\n".join(blocks("python", guide))
        examples = examples.replace("https://127.0.0.1:2379", "https://" + secure.addresses[0])
        examples = examples.replace('127.0.0.1:2379"', plain.addresses[0] + '"')
        # The comment after each print is its output.
        expected = re.findall(r"print\(.*# (.*)", examples)
        self.assertGreater(len(expected), 5)
        self.assertEqual(run("python", "-c", examples).splitlines(), expected)
