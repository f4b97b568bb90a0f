package main

var sink int

func inner(seed int) int {
	for i := 0; i < 1000000; i++ {
		seed = seed*31 + i
	}
	return seed
}

func outer(seed int) int { return inner(seed) + 1 }

func main() {
	for {
		sink = outer(sink)
	}
}
