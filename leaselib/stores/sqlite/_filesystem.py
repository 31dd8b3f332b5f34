"""Detect file systems on which SQLite's locks and shared memory are unreliable."""

import os
import re
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

MOUNT_TABLE = Path("/proc/self/mountinfo")
DF_TIMEOUT_S = 5

# "network" matches the "network share" that `detect_type` returns on Windows and macOS.
_SHARED_TYPES = re.compile(
    "network|nfs|cifs|smb|9p|afs|afpfs|ceph|gluster|lustre|gpfs|gfs|ocfs|pvfs|orangefs|beegfs|virtiofs|vboxsf|vmhgfs|"
    "prl_fs|fakeowner|sshfs|s3|rclone|davfs|curlftpfs|grpcfuse|osxfs|juicefs|blobfuse|moosefs|seaweedfs|gvfs|gcsfuse"
)
# Matches \\server\share and \\?\UNC\server\share, but not \\?\C:\.
_WINDOWS_SHARE = re.compile(r"\\\\([^?.]|\?\\UNC\\)", re.IGNORECASE)


def is_shared(fs_type: str) -> bool:
    """Return whether a file system type is shared between machines, or between a virtual machine and its host."""
    return _SHARED_TYPES.search(fs_type) is not None


def detect_type(real_path: str) -> str:
    """Return the file system type of a file's directory, or an empty string if it is unknown.

    The path must come from `os.path.realpath`, which also resolves mapped network drives on Windows.
    """
    directory = Path(real_path).parent
    if _WINDOWS_SHARE.match(real_path) or (sys.platform == "darwin" and _is_remote_on_macos(directory)):
        return "network share"
    if sys.platform == "win32":
        return ""
    with suppress(OSError):
        device = directory.stat().st_dev
        for line in MOUNT_TABLE.read_text("utf-8", "surrogateescape").splitlines():
            # The format is: mount-id parent-id major:minor ... - type source options
            mount_fields, _, source_fields = line.partition(" - ")
            if mount_fields.split()[2] == f"{os.major(device)}:{os.minor(device)}":
                return source_fields.split()[0]
    return ""


def _is_remote_on_macos(directory: Path) -> bool:
    """Return whether df reports a source other than a local device. Return False if df fails."""
    command = ["/bin/df", "-P", str(directory)]
    try:
        result = subprocess.run(command, capture_output=True, check=False, timeout=DF_TIMEOUT_S)  # noqa: S603
    except OSError, subprocess.TimeoutExpired:
        return False
    rows = result.stdout.splitlines()[1:]
    return any(not row.startswith(b"/dev/") for row in rows)
