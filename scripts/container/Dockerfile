# scripts/container/build prepares the context. The binary is static and has the time zones built in.
FROM scratch

# The binary, /tmp, and the CA roots for AWS and for nodes with a public certificate.
COPY root/ /
# The data directory. Group 0 can write to it, so that a container may run as any user ID.
COPY --chown=65532:0 state/ /var/lib/

# A numeric user lets Kubernetes verify runAsNonRoot.
USER 65532:65532
# With this address, a node starts only with --keys or --insecure.
ENV PATH=/usr/local/bin \
    WORKMANAGER_LISTEN=:5000 \
    WORKMANAGER_DATA_DIR=/var/lib/workmanager \
    WORKMANAGER_LOG_FORMAT=json
VOLUME /var/lib/workmanager
EXPOSE 5000 7946 7946/udp

HEALTHCHECK --interval=10s --timeout=10s --start-period=2m \
    CMD ["/usr/local/bin/workmanager", "status", "--live", "--node", "127.0.0.1:5000"]
ENTRYPOINT ["/usr/local/bin/workmanager"]
CMD ["node"]
