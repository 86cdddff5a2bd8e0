#!/usr/bin/env bash
# Packs what make release has built into bin/release. VERSION and SOURCE_DATE_EPOCH
# come from there. The same commit gives the same bytes.
set -euo pipefail
cd "$(dirname "$0")/.."
out=$PWD/bin/release

rm -rf "$out"
for architecture in amd64 arm64; do
  name=grayfed-$VERSION-linux-$architecture
  mkdir -p "$out/$name/completions"
  cp "bin/linux-$architecture/grayfed" LICENSE "$out/$name/"
  git ls-files -z '*.md' '.github/*.svg' deploy ':!*.go' ':!deploy/release.sh' ':!deploy/consul/fetch.sh' | xargs -0 cp --parents -t "$out/$name"
  for shell in bash zsh fish; do
    "bin/linux-$(go env GOHOSTARCH)/grayfed" completion "$shell" >"$out/$name/completions/grayfed.$shell"
  done
  tar --create --directory "$out" --sort=name --mtime="@$SOURCE_DATE_EPOCH" --owner=0 --group=0 --numeric-owner \
    --mode=u=rwX,go=rX --format=ustar "$name" | gzip -9n >"$out/$name.tar.gz"
  rm -r "${out:?}/$name"

  cp "bin/image/grayfed-$architecture.tar" "$out/$name-image.tar"
  # The SBOM tool records its own hash, so it must be the same program on every machine.
  GOFLAGS='-trimpath -buildvcs=false' go tool -modfile=.tools/go.mod cyclonedx-gomod bin -json -std -noserial -notimestamp \
    -version "$VERSION" -output "$out/$name.cdx.json" "bin/linux-$architecture/grayfed"
done
cd "$out"
sha256sum -- * >SHA256SUMS
