"""Reads the user's Compose files and images. This is the only module that contacts the user's own Docker engine.

It pulls or builds missing images, as `docker compose up` would, and saves them to archives. It never accesses a
container, a network or a volume.
"""

import json
import os
import re
import shutil
import subprocess
import tarfile
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from harness.api.compose import Compose
from harness.errors import MissingError, UsageError
from harness.masking import Mask
from nodes.agent.linux.programs import find, last_line
from nodes.backends.compose import project
from nodes.backends.compose.project import Document


def find_compose() -> str:
    """Return the path of Compose 2 or later. Raises MissingError."""
    # The client lists its plugins even if it cannot reach an engine.
    listing = _call(
        find("docker"), "--host=unix:///dev/null", "info", "--format={{json .ClientInfo.Plugins}}"
    )
    plugins = []
    with suppress(ValueError):
        plugins = [each["Path"] for each in json.loads(listing.stdout) or () if each["Name"] == "compose"]
    for path in filter(None, (*plugins, shutil.which("docker-compose"))):
        if (done := _call(path, "version", "--short")).returncode == 0 and not done.stdout.startswith(b"1."):
            return str(path)
    raise MissingError(
        "Docker Compose 2 or later is not installed. Install Docker's docker-compose-plugin, or put conda-forge's "
        "docker-compose on the PATH."
    )


def read_config(program: str, deployment: Compose) -> Document:
    """Return the merged Compose files with their variables substituted. Raises UsageError."""
    for file in (*deployment.files, *deployment.images):
        if not Path(file).is_file():
            raise UsageError(f"{file}: no such file")
    done = _call(*_command(program, deployment), "config", "--format=json")
    if done.returncode != 0:
        raise UsageError(f"{deployment.files[0]}: {Mask().broken_line(last_line(done.stderr))}")
    config: Document = json.loads(done.stdout)
    if not config.get("services"):
        raise UsageError(
            f"{deployment.files[0]}: the file has no services. Set COMPOSE_PROFILES if it uses profiles."
        )
    project.refuse_unsafe(config, deployment.files[0])
    return config


def mask_for(deployment: Compose, config: Document) -> Mask:
    """Return a mask for the secrets in the URL, in the Compose files, and in the files that they refer to."""
    mounts = (mount for service in config["services"].values() for mount in service.get("volumes", ()))
    dotenv = _read_text(Path(deployment.files[0]).with_name(".env"))
    texts = [dotenv, *(_read_text(mount["source"]) for mount in mounts if mount["type"] == "bind")]
    variables = dict(re.findall(r"""(\w+) *= *(".*?"|'.*?'|\S*)""", dotenv)) | os.environ
    secrets = [
        _read_text(secret["file"]) if "file" in secret else variables.get(secret.get("environment", ""), "")
        for secret in config.get("secrets", {}).values()
    ]
    services = json.loads(json.dumps(config["services"]).replace("$$", "$"))
    environment = (item for service in services.values() for item in service.get("environment", {}).items())
    secrets += [value for name, value in environment if re.search("PASSWORD_(?!FILE|ENCRYPTION)|_PW$", name)]
    return Mask(deployment.read_url(), services, config.get("configs"), {"secrets": secrets}, *texts)


def export_images(
    program: str, deployment: Compose, config: Document, directory: Path
) -> Iterator[tuple[Path, str]]:
    """Yield the archives that contain the project's images. Raises MissingError or UsageError.

    Each archive comes with the tag that its image needs, or with "" for an archive that the user has supplied.
    """
    docker, done = find("docker"), {tag for path in deployment.images for tag in _tags_in(path)}
    yield from ((Path(path), "") for path in deployment.images)
    # A service may use the image that another service builds.
    for name, service in sorted(config["services"].items(), key=lambda item: "build" not in item[1]):
        if (image := project.image_of(config, name)) in done:
            continue
        done.add(image)
        missing = f"{deployment.files[0]}: the image {image} of the service {name} is not available"
        if (answer := _call(docker, "version")).returncode != 0:
            raise MissingError(
                f"{missing}, because no Docker engine answers. Start Docker, or give an archive of the image with "
                f"--images. Docker says: {last_line(answer.stderr)}"
            )
        archive = directory / f"image-{len(done)}.tar"
        steps: list[tuple[str, ...]] = [(docker, "save", f"--output={archive}", "--", _with_tag(image))]
        if _call(docker, "image", "inspect", "--", image).returncode != 0:
            steps.insert(0, (*_command(program, deployment), "build" if "build" in service else "pull", name))
        for step in steps:
            if (answer := _call(*step)).returncode != 0:
                raise MissingError(f"{missing}: {Mask(config).text(last_line(answer.stderr))}")
        yield archive, project.private_tag(image)


def _read_text(file: str | Path) -> str:
    path = Path(file)
    return (
        path.read_text(errors="replace").strip() if path.is_file() and path.stat().st_size < 1 << 18 else ""
    )


def _with_tag(image: str) -> str:
    """Add the default tag, without which `docker save` would save every version of an image."""
    return image if ":" in image.rpartition("/")[2] else f"{image}:latest"


def _tags_in(archive: str) -> Iterator[str]:
    try:
        with tarfile.open(archive) as opened:
            names = (member for member in opened if member.name in ("manifest.json", "./manifest.json"))
            manifest = opened.extractfile(next(names, "manifest.json"))
            for image in json.load(manifest) if manifest else ():
                for tag in image["RepoTags"] or ():
                    yield from (tag, tag.removesuffix(":latest"))
    except (OSError, tarfile.TarError, LookupError, TypeError, ValueError) as error:
        reason = str(error).partition("\n")[0].rstrip(":")
        raise UsageError(f"{archive}: this is not an archive from `docker save`: {reason}") from error


def _command(program: str, deployment: Compose) -> tuple[str, ...]:
    return program, "--ansi=never", *(f"--file={file}" for file in deployment.files)


def _call(*argv: str) -> subprocess.CompletedProcess[bytes]:
    return subprocess.run(argv, stdin=subprocess.DEVNULL, capture_output=True, check=False)
