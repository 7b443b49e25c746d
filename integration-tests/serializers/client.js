// Runs the jobs of tests/streams/serializers.rs with Confluent's client for JavaScript.
const installed = require('node:module').createRequire(`${__dirname}/target/`)
const confluent = installed('@confluentinc/schemaregistry')
const protobuf = installed('@bufbuild/protobuf')
const { FileDescriptorSetSchema } = installed('@bufbuild/protobuf/wkt')

const descriptors = require('node:fs').readFileSync(`${__dirname}/target/shop.pb`)
const types = protobuf.createFileRegistry(protobuf.fromBinary(FileDescriptorSetSchema, descriptors))

function create(role, client, { kind }, config) {
  const format = { avro: 'Avro', json: 'Json' }[kind] ?? 'Protobuf'
  return new confluent[format + role](client, confluent.SerdeType.VALUE, { validate: true, ...config })
}

async function write(client, job) {
  const config = { autoRegisterSchemas: job.mode === 'register', useLatestVersion: job.mode === 'latest' }
  const [serializer, type] = [create('Serializer', client, job, config), types.getMessage(job.kind)]
  if (type) serializer.registry.add(type)
  const body = await serializer.serialize(job.topic, type ? protobuf.fromJson(type, job.value) : job.value)
  job.body = body.toString('base64')
  await read(client, job)
  return job.body
}

async function read(client, job) {
  const value = await create('Deserializer', client, job).deserialize(job.topic, Buffer.from(job.body, 'base64'))
  return value.$typeName ? protobuf.toJson(types.getMessage(value.$typeName), value, { useProtoFieldName: true }) : value
}

async function administer(client, { subject }) {
  const first = { schema: '"int"', metadata: { properties: { major: '1' } } }
  await client.register(subject, first)
  await client.register(subject, { schema: '"long"' })
  await client.updateCompatibility(subject, 'FULL')
  client.clearCaches()
  return [
    await client.getAllSubjects(),
    await client.getAllVersions(subject),
    await client.getVersion(subject, first),
    (await client.getLatestSchemaMetadata(subject)).version,
    (await client.getLatestWithMetadata(subject, { major: '1' })).version,
    await client.getDefaultCompatibility(),
    await client.getCompatibility(subject),
    await client.testSubjectCompatibility(subject, { schema: '"double"' }),
    await client.deleteSubjectVersion(subject, 2),
    await client.deleteSubject(subject),
    await client.deleteSubject(subject, true),
  ]
}

async function main(url, userInfo, jobs) {
  for (const job of JSON.parse(jobs)) {
    const basicAuthCredentials = { credentialsSource: 'USER_INFO', userInfo }
    const client = new confluent.SchemaRegistryClient({ baseURLs: [url], basicAuthCredentials })
    const answer = { write, read, administer }[job.action](client, job)
    console.log(JSON.stringify(await answer.catch((error) => ({ error: error.errorCode ?? error.stack }))))
  }
}

main(...process.argv.slice(2))
