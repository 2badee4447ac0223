// A stand-in for the proxy mode of hostpathplugin, through which the DRA tests' driver serves a kubelet.
//
// Both the kubelet and the driver connect to it: the kubelet at a Unix socket, the driver through a forwarded TCP port.
// Each connection of the kubelet is joined to the driver's next one.
package main

import (
	"flag"
	"io"
	"log"
	"net"
	"os"
	"strings"
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func relay(to, from net.Conn) {
	_, _ = io.Copy(to, from)
	_ = to.Close()
}

func main() {
	socket := flag.String("endpoint", "", "the path of the Unix socket")
	address := flag.String("proxy-endpoint", "", "the TCP address, as tcp://HOST:PORT")
	flag.Int("v", 0, "ignored")
	flag.Parse()
	_ = os.Remove(*socket)
	driver := must(net.Listen("tcp", strings.TrimPrefix(*address, "tcp://")))
	kubelet := must(net.Listen("unix", *socket))
	for {
		client := must(kubelet.Accept())
		server := must(driver.Accept())
		go relay(client, server)
		go relay(server, client)
	}
}
