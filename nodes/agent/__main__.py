"""The agent's command line: `python CODE_DIRECTORY attach|serve|heal DIRECTORY [SSH_CONNECTION]`."""

import sys
from pathlib import Path

if __name__ == "__main__":  # each task imports only what it needs, because the host may be slow
    code, task, directory = sys.argv[:3]
    if task == "attach":
        from nodes.agent.attach import attach

        attach(Path(directory), code, sys.argv[3])
    elif task == "serve":
        from nodes.agent.server import serve

        serve(code, Path(directory))
    else:
        from nodes.agent.cleanup import heal

        heal(Path(directory))
