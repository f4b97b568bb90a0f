package main

var sink int

//go:noinline
func leaf() {
	var seeds [64]int
	for i := 0; i < 1000000; i++ {
		seeds[i%64] += i
	}
	sink += seeds[sink&63]
}

//go:noinline
func middle() { leaf() }

func main() {
	for {
		middle()
	}
}
