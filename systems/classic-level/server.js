// Serves an embedded store over TCP. The program's first arguments are an address and a port.
const net = require('node:net')

module.exports = execute => {
  let last = Promise.resolve()
  net.createServer(socket => {
    let line = ''
    socket.on('error', () => {}).on('data', chunk => {
      line += chunk
      if (!line.endsWith('\n')) return
      last = last.then(() => execute(...JSON.parse(line))).then(result => ['ok', result], error => {
        console.error(line.trim(), 'failed:', String(error))
        return ['info', String(error)]
      }).then(reply => { socket.end(JSON.stringify(reply) + '\n') })
    })
  }).listen(process.argv[3], process.argv[2])
}
