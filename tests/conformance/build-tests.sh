#!/usr/bin/env bash
# Usage: build-tests.sh DIR
#
# Builds upstream's e2e.test and ginkgo from the Kubernetes Go module into DIR/bin. Existing binaries are not rebuilt.
set -euo pipefail
dir=$(mkdir -p "${1:?usage: build-tests.sh DIR}" && cd "$1" && pwd)
minor=37 patch=2
version=v1.$minor.$patch
# The same settings as xtask/src/tools.rs, so that both share Go's build cache.
export GOFLAGS="-mod=mod -buildvcs=false -trimpath" CGO_ENABLED=0

mkdir -p "$dir/bin" "$dir/src/kubernetes"
exec 9>"$dir/lock"
flock 9
cd "$dir/src/kubernetes"
[ -f go.mod ] || go mod init kubernetes

# Kubernetes replaces its staging modules with local directories. Use their published versions instead.
upstream=$(go list -m -f '{{.GoMod}}' "k8s.io/kubernetes@$version")
sed -n 's#^\s*\(k8s.io/[^ ]*\) => ./staging.*#\1#p' "$upstream" | while read -r module; do
    go mod edit -replace "$module=$module@v0.$minor.$patch"
done
go mod edit -require "k8s.io/kubernetes@$version"

if [ ! -e "$dir/bin/ginkgo" ]; then
    go build -ldflags "-s -w" -o "$dir/bin/ginkgo.new" github.com/onsi/ginkgo/v2/ginkgo
    mv "$dir/bin/ginkgo.new" "$dir/bin/ginkgo"
fi
if [ ! -e "$dir/bin/e2e.test" ]; then
    stamp=k8s.io/component-base/version
    go test -c -vet=off -o "$dir/bin/e2e.test.new" \
        -ldflags "-s -w -X $stamp.gitVersion=$version -X $stamp.gitMajor=1 -X $stamp.gitMinor=$minor" \
        k8s.io/kubernetes/test/e2e
    mv "$dir/bin/e2e.test.new" "$dir/bin/e2e.test"
fi
