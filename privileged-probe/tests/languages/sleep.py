import time


def long_wait():
    time.sleep(0.3)


def short_wait():
    time.sleep(0.1)


while True:
    long_wait()
    short_wait()
