// The key-value service through @grpc/grpc-js. Arguments: node_modules, the .proto file, the address, a prefix for keys.
const assert = require("node:assert/strict");
const { once } = require("node:events");
const { promisify } = require("node:util");

const [modules, proto, address, prefix] = process.argv.slice(2);
const grpc = require(`${modules}/@grpc/grpc-js`);
const definition = require(`${modules}/@grpc/proto-loader`).loadSync(proto, { longs: Number, defaults: true });
const { Kv, Meta } = grpc.loadPackageDefinition(definition).norikv.v1;

async function main() {
  const options = {
    "grpc.enable_http_proxy": 0,
    "grpc.keepalive_time_ms": 20,
    "grpc.keepalive_permit_without_calls": 1,
    "grpc.default_compression_algorithm": grpc.compressionAlgorithms.gzip,
  };
  const kv = new Kv(address, grpc.credentials.createInsecure(), options);
  const [put, get, remove, scan] = ["put", "get", "delete", "scan"].map((name) => promisify(kv[name].bind(kv)));
  const key = Buffer.from(`${prefix}a`);

  const watch = kv.watch({ key }).on("error", () => {});
  const changes = watch[Symbol.asyncIterator]();
  assert.deepEqual((await changes.next()).value.events, []);
  const value = require("node:crypto").randomBytes(1 << 20);
  const { version } = await put({ key, value, ifMatch: {} });
  assert.deepEqual((await changes.next()).value.events[0].version, version);
  watch.cancel();

  assert.ok((await get({ key }, { deadline: Date.now() + 60_000 })).value.equals(value));
  await assert.rejects(put({ key, ifMatch: {} }), { code: grpc.status.FAILED_PRECONDITION });
  assert.equal((await remove({ key, ifMatch: version })).tombstoned, true);
  assert.equal((await get({ key })).version, null);

  await Promise.all(Array.from({ length: 300 }, (_, number) => put({ key: Buffer.from(prefix + number) })));
  assert.equal((await scan({ prefix: Buffer.from(prefix) })).entries.length, 300);

  const views = new Meta(address, grpc.credentials.createInsecure(), options).watchCluster({}).on("error", () => {});
  assert.equal((await once(views, "data"))[0].nodes[0].addr, address);
  console.log("done");
  process.exit(0);
}

main();
