# The server, with drivers for SQLite and Cassandra. docker-compose.yml and deploy/kubernetes show how to run it.
# Build it at the top of the repository:
#
#     docker build -f deploy/Dockerfile -t ebbmark .
#
# It listens on loopback, which nothing outside the container reaches. Set EBBMARK_LISTEN=0.0.0.0:8080, and either create an
# API key first (docs/keys.md), or set EBBMARK_ALLOW_PUBLIC=on and let only trusted programs reach the port.

FROM node:26-slim AS build
WORKDIR /app
# Docker keeps the installed packages until one of these two files changes.
COPY package.json package-lock.json ./
RUN npm ci --ignore-scripts --no-audit --no-fund
COPY tsconfig.json ./
COPY scripts scripts
COPY schema schema
COPY src src
RUN npm run build
RUN npm prune --omit=dev --ignore-scripts --no-audit --no-fund

FROM node:26-slim
# The root file system may be read-only, so SQLite puts its temporary files beside the store.
ENV NODE_ENV=production \
    EBBMARK_STORE=sqlite:/data/ebbmark.db \
    SQLITE_TMPDIR=/data
WORKDIR /app
COPY --from=build /app/node_modules node_modules
COPY --from=build /app/dist dist
COPY package.json LICENSE ./
RUN ln -s /app/dist/bin.cjs /usr/local/bin/ebbmark && install -d -o node -g node /data
USER node
VOLUME /data
EXPOSE 8080
HEALTHCHECK --interval=5s --timeout=5s --start-period=30s --retries=3 \
  CMD ["node", "-e", "fetch('http://127.0.0.1:8080/readyz').then((r) => process.exit(r.ok ? 0 : 1), () => process.exit(1))"]
ENTRYPOINT ["ebbmark"]
CMD ["serve"]
