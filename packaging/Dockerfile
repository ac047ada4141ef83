# Builds an image that runs one node, with PostgreSQL and pghad:
#
#   make package && docker build -t pghad -f packaging/Dockerfile bin
#   docker run --init --network host --stop-timeout 60 -v /etc/pghad.yaml:/etc/pghad.yaml:ro -v /etc/pghad:/etc/pghad:ro -v orders:/var/lib/postgresql pghad
#
# --init reaps processes that callbacks leave behind. The stop timeout gives a primary time to switch over.
FROM debian:bookworm-slim
COPY pghad_*.deb /tmp/
RUN apt-get update \
 && apt-get install -y --no-install-recommends postgresql-common \
 && echo 'create_main_cluster = false' >>/etc/postgresql-common/createcluster.conf \
 && apt-get install -y --no-install-recommends postgresql /tmp/pghad_*.deb \
 && rm -rf /var/lib/apt/lists/* /tmp/pghad_*.deb
USER postgres
VOLUME /var/lib/postgresql
ENTRYPOINT ["pghad"]
CMD ["run"]
