// Fills a disk under classic-level, without Labrys: `unshare --map-root-user --mount node disk-full.js [control]`.
// The control reopens the database after the failed write.
const { execSync, spawnSync } = require('node:child_process')
const { ClassicLevel } = require('classic-level')

async function main () {
  execSync('mount -t tmpfs -o size=8m none /mnt')
  const db = new ClassicLevel('/mnt/db')
  const put = key => db.put(key, 'x'.repeat(5000), { sync: true })
  const reopen = () => db.close().then(() => db.open())
  await put('before')
  spawnSync('cp', ['/dev/zero', '/mnt/filler'])
  await put('failed').catch(error => console.log(error.message))
  execSync('rm /mnt/filler')
  if (process.argv[2] === 'control') await reopen()
  for (let n = 0; n < 100; n++) await put(`later/${n}`)
  await reopen()
  console.log((await db.keys({ gt: 'later' }).all()).length, 'of 100 later writes remain')
}

main()
