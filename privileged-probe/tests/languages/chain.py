def leaf():
    return sum_up(100_000)


def sum_up(count, total=0):
    for number in range(count):
        total += number
    return total


def mittlere_größe():
    yield leaf()


def top():
    return sorted([1, 2], key=lambda _: next(mittlere_größe()))


while True:
    top()
