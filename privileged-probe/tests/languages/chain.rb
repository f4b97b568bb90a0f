def leaf(count)
  count -= 1 while count > 0
end

def middle
  leaf(300_000)
end

def top
  [1, 2].map { middle }
end

top while true
