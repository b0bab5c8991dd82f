# An image with Labrys, and the tools that its faults need; see docs/ci.md.
FROM docker.io/library/rust:1-trixie AS build
WORKDIR /labrys
COPY . .
RUN cargo build --release --locked -p labrys

FROM docker.io/library/debian:trixie-slim
RUN apt-get update \
    && apt-get install --yes --no-install-recommends ca-certificates iproute2 iptables skopeo umoci \
    && rm -rf /var/lib/apt/lists/*
COPY --from=build /labrys/target/release/labrys /labrys/target/release/labrys-store /usr/local/bin/
WORKDIR /work
CMD ["labrys", "--help"]
