FROM debian:12-slim
RUN apt-get update && apt-get install -y --no-install-recommends python3
COPY squall /usr/local/bin/
WORKDIR /work
ENTRYPOINT ["squall"]
