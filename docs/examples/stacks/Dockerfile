# The image of the operator and of its ephemeral containers. Build it in the root of the repository.
FROM docker.io/mambaorg/micromamba:2 AS micromamba

FROM docker.io/library/golang:1.27-bookworm AS build
RUN apt-get update && apt-get install -y --no-install-recommends default-jdk-headless
COPY --from=micromamba /bin/micromamba /usr/local/bin/
WORKDIR /src
COPY . .
RUN docs/examples/stacks/assemble /image

FROM scratch
COPY --from=build /image /
USER 65532:65532
ENTRYPOINT ["/stacks"]
