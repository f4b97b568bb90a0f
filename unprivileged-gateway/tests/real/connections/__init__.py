"""The differential test that earns the converter's table of verified connections."""
