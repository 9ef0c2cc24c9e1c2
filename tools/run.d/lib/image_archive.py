"""Packs a file system and its settings as a container image.

usage: image_archive.py ROOT_TAR CONFIG_JSON ARCHITECTURE OUTPUT NAME:TAG…

The archive has the OCI layout (https://github.com/opencontainers/image-spec), which podman load needs, and Docker's
manifest.json, which docker load needs. CONFIG_JSON is the "config" of an image: user, environment, command and so on.
"""

import datetime
import gzip
import hashlib
import io
import json
import shutil
import sys
import tarfile
import tempfile

OCI = "application/vnd.oci.image"


def add(archive, name, content, size):
    entry = tarfile.TarInfo(name)
    entry.size = size
    archive.addfile(entry, content)


def add_json(archive, name, value):
    text = json.dumps(value).encode()
    add(archive, name, io.BytesIO(text), len(text))


def add_blob(archive, kind, content):
    """Adds a file under its digest, and returns its descriptor."""
    digest = hashlib.file_digest(content, "sha256").hexdigest()
    size = content.seek(0, io.SEEK_END)
    content.seek(0)
    add(archive, f"blobs/sha256/{digest}", content, size)
    return {"mediaType": f"{OCI}.{kind}", "digest": f"sha256:{digest}", "size": size}


def add_json_blob(archive, kind, value):
    return add_blob(archive, kind, io.BytesIO(json.dumps(value).encode()))


def main(root_tar, config_json, architecture, output, *names):
    with open(root_tar, "rb") as root, open(config_json, encoding="utf-8") as file:
        config = json.load(file)
        root_digest = hashlib.file_digest(root, "sha256").hexdigest()
        root.seek(0)
        packed = tempfile.TemporaryFile()
        with gzip.GzipFile(fileobj=packed, mode="wb", compresslevel=6, mtime=0) as compressor:
            shutil.copyfileobj(root, compressor)
        packed.seek(0)
    with packed, tarfile.open(output, "w") as archive:
        layer = add_blob(archive, "layer.v1.tar+gzip", packed)
        rootfs = {"type": "layers", "diff_ids": [f"sha256:{root_digest}"]}
        created = datetime.datetime.now(datetime.timezone.utc).isoformat()
        image = {"created": created, "architecture": architecture, "os": "linux", "config": config, "rootfs": rootfs}
        image = add_json_blob(archive, "config.v1+json", image)
        manifest = {"schemaVersion": 2, "mediaType": f"{OCI}.manifest.v1+json", "config": image, "layers": [layer]}
        manifest = add_json_blob(archive, "manifest.v1+json", manifest)
        manifests = [{**manifest, "annotations": {"org.opencontainers.image.ref.name": name}} for name in names]
        add_json(archive, "index.json", {"schemaVersion": 2, "manifests": manifests})
        add_json(archive, "oci-layout", {"imageLayoutVersion": "1.0.0"})
        paths = ["blobs/" + blob["digest"].replace(":", "/") for blob in (image, layer)]
        add_json(archive, "manifest.json", [{"Config": paths[0], "RepoTags": names, "Layers": paths[1:]}])


if __name__ == "__main__":
    main(*sys.argv[1:])
