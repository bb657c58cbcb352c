# A GitLab job that runs `ferret gate` in your repository: see docs/guides/gates-and-ci.md.
# Set FERRET_PACKAGE to the URL of Ferret's tarball, and FERRET_SHA256 to its checksum. FERRET_POLICY is optional.
ferret:
  image: python:3.13-bookworm # any image with glibc, curl and your application's runtime
  script:
    - prefix=$(mktemp -d)
    - curl --fail --silent --show-error --location --retry 3 --output "$prefix/tarball" --url "${FERRET_PACKAGE:?}"
    - echo "${FERRET_SHA256:?}  $prefix/tarball" | sha256sum --check
    - tar -xzf "$prefix/tarball" --strip-components 1 -C "$prefix"
    - export PATH="$prefix/bin:$PATH"
    - ferret gate --out ferret-report -- "${FERRET_POLICY:-gate.toml}"
  artifacts:
    when: always
    expose_as: Ferret report
    paths: [ferret-report/]
    reports:
      junit: ferret-report/junit.xml
