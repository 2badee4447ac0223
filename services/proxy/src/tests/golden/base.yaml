steps:
- node: {metadata: {name: node-1}, status: {addresses: [{type: InternalIP, address: 192.168.7.1}, {type: Hostname, address: node-1}]}}
