"""Runs its arguments as a command on a node, which must end within a virtual minute."""

import signal
import subprocess
import sys

from inside import on

signal.alarm(60)
sys.exit(on("10.0.0.1", subprocess.Popen, sys.argv[1:]).wait())
