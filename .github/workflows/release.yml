name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  version:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - name: Check that the tag matches the packages
        run: |
          for manifest in Cargo.toml crates/python/pyproject.toml; do
            if ! grep -qxF "version = \"${GITHUB_REF_NAME#v}\"" "$manifest"; then
              echo "::error file=$manifest::The tag $GITHUB_REF_NAME does not match the version in $manifest"
              exit 1
            fi
          done
          manifest=crates/typescript/package.json
          if [ "$(jq --raw-output .version "$manifest")" != "${GITHUB_REF_NAME#v}" ]; then
            echo "::error file=$manifest::The tag $GITHUB_REF_NAME does not match the version in $manifest"
            exit 1
          fi

  binary:
    needs: version
    strategy:
      matrix:
        include:
          - { cpu: x86_64, runner: ubuntu-24.04 }
          - { cpu: aarch64, runner: ubuntu-24.04-arm }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 180
    env:
      RUSTUP_TOOLCHAIN: 1.100.1
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --component llvm-tools
      - run: deploy/optimize.sh
      - run: target/distribution/tollgate version
      - name: Check that the binary fits an image of 60 MB
        run: test "$(stat --format %s target/distribution/tollgate)" -le 59000000
      - name: Pack the binary and its debug symbols
        env:
          NAME: tollgate-${{ github.ref_name }}-${{ matrix.cpu }}-linux
        run: |
          mkdir assets
          tar -czf "assets/$NAME.tar.gz" LICENSE -C target/distribution tollgate \
            -C "$PWD/crates/server/console/assets/vendor" uplot.LICENSE -C "$PWD/crates/domain/scripts" luau.LICENSE
          tar -czf "assets/$NAME-debug.tar.gz" -C target/distribution tollgate.debug
      - uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with:
          name: binary-${{ matrix.cpu }}
          path: assets
          if-no-files-found: error

  wheel:
    needs: version
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - name: Build the wheel
        run: |
          python3 -m venv "$RUNNER_TEMP/wheel"
          "$RUNNER_TEMP/wheel/bin/pip" wheel --no-deps --wheel-dir assets ./crates/python
      - uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with:
          name: wheel
          path: assets
          if-no-files-found: error

  npm:
    needs: version
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - name: Build the npm package
        working-directory: crates/typescript
        run: |
          npm ci --ignore-scripts
          mkdir "$GITHUB_WORKSPACE/assets"
          npm pack --pack-destination "$GITHUB_WORKSPACE/assets"
      - uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with:
          name: npm
          path: assets
          if-no-files-found: error

  image:
    # An image has no draft stage, so it also waits for the packages.
    needs: [binary, wheel, npm]
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: read
      packages: write
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          pattern: binary-*
          path: assets
          merge-multiple: true
      - name: Unpack the binaries
        run: |
          for names in amd64:x86_64 arm64:aarch64; do
            folder=deploy/docker/prebuilt/${names%:*}
            mkdir "$folder"
            tar -xzf "assets/tollgate-$GITHUB_REF_NAME-${names#*:}-linux.tar.gz" -C "$folder" tollgate
          done
      - name: Log in to the registry
        env:
          TOKEN: ${{ github.token }}
        run: printenv TOKEN | docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin
      # The build stage runs on this platform, so the second one needs no emulator.
      - name: Build and push the image
        run: |
          docker buildx create --driver docker-container --use
          docker buildx build --file deploy/docker/Dockerfile --platform linux/amd64,linux/arm64 \
            --build-arg PREBUILT=1 \
            --build-arg SOURCE_DATE_EPOCH="$(git log -1 --format=%ct)" \
            --label "org.opencontainers.image.source=$GITHUB_SERVER_URL/$GITHUB_REPOSITORY" \
            --tag "ghcr.io/${GITHUB_REPOSITORY,,}:${GITHUB_REF_NAME#v}" --push .

  release:
    needs: [binary, wheel, npm, image]
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          path: assets
          merge-multiple: true
      - name: Create a draft release
        working-directory: assets
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          sha256sum tollgate-* >SHA256SUMS
          gh release create "$GITHUB_REF_NAME" --draft --verify-tag --generate-notes tollgate-* SHA256SUMS
