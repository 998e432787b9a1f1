# Publishes and signs the release of a tag such as v1.2.3. It needs the repository variable REGISTRY (HOST[:PORT][/PATH])
# and the secrets REGISTRY_USERNAME and REGISTRY_PASSWORD. See docs/internals/releasing.md.
name: release
on:
  push:
    tags: ["v*"]
permissions:
  contents: read
concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
env:
  REGISTRY: ${{ vars.REGISTRY }}
  COSIGN: v3.0.4
  SYFT: v1.44.0
jobs:
  check:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1  # v7.0.1
        with:
          persist-credentials: false
          fetch-depth: 0  # the complexity check compares with a release
      - uses: actions/setup-python@5fda3b95a4ea91299a34e894583c3862153e4b97  # v7.0.0
        with:
          python-version: "3.12"
      - name: check the tag and the variable
        run: |
          version=$(python -c 'import tomllib; print(tomllib.load(open("pyproject.toml", "rb"))["project"]["version"])')
          [ "$GITHUB_REF_NAME" = "v$version" ] || { echo "::error::The tag is $GITHUB_REF_NAME, but pyproject.toml has version $version."; exit 1; }
          [ -f "docs/releases/$version.md" ] || { echo "::error::docs/releases/$version.md is missing."; exit 1; }
          [ -n "$REGISTRY" ] || { echo "::error::Set the repository variable REGISTRY."; exit 1; }
      - run: make check test
  publish:
    needs: check
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    permissions:
      contents: write  # to create the release
      id-token: write  # to sign with the workflow's identity instead of a stored key
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1  # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/setup-python@5fda3b95a4ea91299a34e894583c3862153e4b97  # v7.0.0
        with:
          python-version: "3.12"
      - name: install Cosign and Syft
        env:
          GOTOOLCHAIN: auto
        run: |
          go install "github.com/sigstore/cosign/v3/cmd/cosign@$COSIGN"
          go install "github.com/anchore/syft/cmd/syft@$SYFT"
          echo "$(go env GOPATH)/bin" >>"$GITHUB_PATH"
      - name: log in to the registry
        env:
          USERNAME: ${{ secrets.REGISTRY_USERNAME }}
          PASSWORD: ${{ secrets.REGISTRY_PASSWORD }}
        run: |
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
      - name: create the release
        env:
          GH_TOKEN: ${{ github.token }}
        run: gh release create "$GITHUB_REF_NAME" --verify-tag --notes-file "docs/releases/${GITHUB_REF_NAME#v}.md" dist/*
