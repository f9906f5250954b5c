#!/usr/bin/env bash
# Prints an image archive with one layer, for `ctr images import`.
# usage: image.sh NAME:TAG ROOT_DIRECTORY ENTRYPOINT_AS_JSON
set -euo pipefail

parts=$(mktemp --directory)
trap 'rm -r "$parts"' EXIT
layer=$(tar --create --directory="$2" . | tee "$parts/layer" | sha256sum)
jq --null-input --arg layer "sha256:${layer%% *}" --arg architecture "$(dpkg --print-architecture)" --argjson entrypoint "$3" \
    '{os: "linux", $architecture, config: {Entrypoint: $entrypoint, Env: ["PATH=/bin"]}, rootfs: {type: "layers", diff_ids: [$layer]}}' >"$parts/config"
jq --null-input --arg name "$1" '[{RepoTags: [$name], Config: "config", Layers: ["layer"]}]' >"$parts/manifest.json"
tar --create --directory="$parts" manifest.json config layer
