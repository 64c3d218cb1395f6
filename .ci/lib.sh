# Shared by the scripts that work with the repository's history. Source it from the repository root.

module=github.com/fdengine/fullduplex

die() {
  echo "${0##*/}: $*" >&2
  exit 1
}

# has_history succeeds in a complete clone, and fails in a shallow clone or a plain copy.
has_history() { [ -e .git ] && [ "$(git rev-parse --is-shallow-repository)" = false ]; }

need_history() { has_history || die "needs a git clone with its full history"; }

# nested_modules prints the directory of each workspace module except the root.
nested_modules() { sed -nE 's|^[[:space:]]+\./([^[:space:]]+)$|\1|p' go.work; }

# make_workdir sets $work to a temporary directory that is removed on exit.
make_workdir() {
  work=$(mktemp -d)
  trap 'chmod -R u+w "$work"; rm -rf "$work"' EXIT
}

# use_local_origin makes the go command fetch this project's modules from a bare clone in $work
# whose main branch is HEAD. They go into a temporary module cache. Other modules come from the
# user's module cache, then from the configured proxy.
#
# The clone has the root module's tags of earlier commits, so that a new pin sorts above them.
use_local_origin() {
  git init -q --bare -b main "$work/origin.git"
  git -C "$work/origin.git" fetch -q --no-tags "$PWD" HEAD:refs/heads/main \
    $(git tag --list 'v[0-9]*' --merged HEAD --no-contains HEAD --format='%(refname):%(refname)')
  GOPROXY=file://$(go env GOMODCACHE)/cache/download,$(go env GOPROXY)
  export GOPROXY GOMODCACHE=$work/modcache GOWORK=off
  export GOPRIVATE=${module%/*} GONOPROXY=${module%/*} GONOSUMDB=${module%/*}
  export GIT_CONFIG_GLOBAL=/dev/null GIT_CONFIG_NOSYSTEM=1 # the user's own insteadOf would win
  export GIT_ALLOW_PROTOCOL=file GIT_CONFIG_COUNT=1
  export GIT_CONFIG_KEY_0=url.file://$work/origin.git.insteadOf GIT_CONFIG_VALUE_0=https://$module
}

# The packages of the five commands.
commands=("$module/jobs/cmd/jobd" "$module/jobs/cmd/jobsub" "$module/jobs/cmd/fdqueue" "$module/fdproxy" "$module/fleet")

sha256() {
  if command -v sha256sum >/dev/null; then sha256sum "$@"; else shasum -a 256 "$@"; fi
}
