# Publishes and signs the release of a tag such as v1.2.3. docs/internals/releasing.md has the optional variables.
name: release
on:
  push:
    tags: ["v*"]
permissions:
  contents: read
concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
env:
  REPOSITORY: ${{ github.server_url }}/${{ github.repository }}
  PYPI: ${{ vars.PYPI }}
  UPLOAD_OPTIONS: --trusted-publishing=always
  COSIGN: v3.0.4
  SYFT: v1.44.0
jobs:
  check:
    runs-on: ubuntu-24.04
    timeout-minutes: 40
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1  # v7.0.1
        with:
          persist-credentials: false
          fetch-depth: 0  # the complexity check compares with a release
      - uses: actions/setup-python@5fda3b95a4ea91299a34e894583c3862153e4b97  # v7.0.0
        with:
          python-version-file: .python-version
      - name: check the tag
        run: |
          version=$(python -c 'import tomllib; print(tomllib.load(open("pyproject.toml", "rb"))["project"]["version"])')
          [ "$GITHUB_REF_NAME" = "v$version" ] || { echo "::error::The tag is $GITHUB_REF_NAME, but pyproject.toml has version $version."; exit 1; }
          [ -f "docs/releases/$version.md" ] || { echo "::error::docs/releases/$version.md is missing."; exit 1; }
      - run: make check test
  e2e:
    uses: ./.github/workflows/e2e.yaml
  publish:
    needs: [check, e2e]
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    permissions:
      contents: write  # to create the release
      packages: write  # to push to GitHub's registry
      id-token: write  # to sign, and to upload to PyPI, with the workflow's identity instead of a stored key
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1  # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/setup-python@5fda3b95a4ea91299a34e894583c3862153e4b97  # v7.0.0
        with:
          python-version-file: .python-version
      # A new build has other digests, so it must not replace the images of a finished release.
      - name: check that the release is unfinished
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          is_draft=$(gh release list --limit 1000 --json tagName,isDraft --jq ".[] | select(.tagName == \"$GITHUB_REF_NAME\") | .isDraft")
          case $is_draft in
            *false*) echo "::error::$GITHUB_REF_NAME is released already."; exit 1 ;;
            true) gh release delete "$GITHUB_REF_NAME" --yes ;;  # An interrupted upload leaves a draft.
          esac
      - name: install Cosign and Syft
        env:
          GOTOOLCHAIN: auto
        run: |
          go install "github.com/sigstore/cosign/v3/cmd/cosign@$COSIGN"
          go install "github.com/anchore/syft/cmd/syft@$SYFT"
          echo "$(go env GOPATH)/bin" >>"$GITHUB_PATH"
      - name: install the emulator that starts the images for arm64
        run: sudo apt-get update -qq && sudo apt-get install -qq --no-install-recommends qemu-user-static
      - name: log in to the registry
        env:
          REGISTRY: ${{ vars.REGISTRY }}
          OWN_TOKEN: ${{ github.token }}
          USERNAME: ${{ secrets.REGISTRY_USERNAME }}
          PASSWORD: ${{ secrets.REGISTRY_PASSWORD }}
        run: |
          # The secrets belong to the variable's registry, and the workflow's token goes only to GitHub's.
          if [ -z "$REGISTRY" ]; then REGISTRY=ghcr.io/${GITHUB_REPOSITORY_OWNER,,} PASSWORD=''; fi
          if [[ $REGISTRY == ghcr.io/* && -z $PASSWORD ]]; then USERNAME=$GITHUB_ACTOR PASSWORD=$OWN_TOKEN; fi
          [[ -n $USERNAME && -n $PASSWORD ]] || { echo "::error::$REGISTRY needs the secrets REGISTRY_USERNAME and REGISTRY_PASSWORD."; exit 1; }
          echo "REGISTRY=$REGISTRY" >>"$GITHUB_ENV"
          docker login "${REGISTRY%%/*}" --username "$USERNAME" --password-stdin <<<"$PASSWORD"
          helm registry login "${REGISTRY%%/*}" --username "$USERNAME" --password-stdin <<<"$PASSWORD"
      - run: make release
      - run: make release-sign
      - name: verify the signatures
        run: |
          signer=(--certificate-identity "$GITHUB_SERVER_URL/$GITHUB_WORKFLOW_REF"
            --certificate-oidc-issuer https://token.actions.githubusercontent.com)
          cosign verify-blob "${signer[@]}" --bundle dist/SHA256SUMS.sigstore.json dist/SHA256SUMS
          xargs cosign verify "${signer[@]}" <dist/references.txt >/dev/null
      - if: env.PYPI == 'true'
        run: make release-upload
      - name: create the release
        env:
          GH_TOKEN: ${{ github.token }}
        run: gh release create "$GITHUB_REF_NAME" --verify-tag --notes-file dist/NOTES.md dist/*
