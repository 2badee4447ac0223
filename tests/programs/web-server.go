// A substitute for the images that a program's tests run only to have a ready Pod, such as nginx.
package main

import (
	"log"
	"net/http"
)

func main() {
	log.Fatal(http.ListenAndServe(":80", http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})))
}
