// Sets in classic-level. After five failed writes in a row, the node reopens the database.
const { ClassicLevel } = require('classic-level')

const db = new ClassicLevel(process.argv[4], { writeBufferSize: Number(process.argv[5]) })
let failures = 0

db.open().then(() => require('./server')(async (f, key, value) => {
  if (failures >= 5) {
    await db.close()
    await db.open()
    failures = 0
  }
  if (f === 'read') return (await db.values({ gt: `${key}/`, lt: `${key}0` }).all()).map(Number)
  failures++
  await db.put(`${key}/${value}`, String(value).padStart(500), { sync: true })
  failures = 0
  return value
}))
