#!/bin/sh
# pip-target.sh VENV: prints the options with which pip installs wheels for the image's processor into VENV.
# BuildKit sets TARGETARCH. Docker's classic builder does not, and builds only for its own processor.
set -eu
case ${TARGETARCH:-$(uname -m)} in
  amd64 | x86_64) machine=x86_64 ;;
  arm64 | aarch64) machine=aarch64 ;;
  *) echo "the images are built for amd64 and arm64, not for ${TARGETARCH:-$(uname -m)}" >&2; exit 1 ;;
esac
# pip needs every acceptable tag by name, the newest first: all up to the glibc of the base image.
glibc=$(getconf GNU_LIBC_VERSION)
seq -f "--platform=manylinux_2_%g_$machine" "${glibc##*.}" -1 17
echo "--platform=manylinux2014_$machine"
"$1/bin/python" -c 'import sysconfig; print("--target=" + sysconfig.get_path("purelib"))'
