# A sample project that serves the page in ./data. `edgek install --sample` imports its images.
# The image with the tag 2 overwrites that page, as a bad migration would damage a database.
services:
  web:
    image: localhost/edgek-hello:1
    restart: unless-stopped
    init: true
    ports: ["127.0.0.1:8080:8080"]
    volumes: ["./data:/www"]
    entrypoint:
      - sh
      - -c
      - |
        [ "$$VERSION" = 2 ] && echo "Version 2 has overwritten your notes." > /www/index.html
        exec httpd -f -p 8080 -h /www
    healthcheck:
      test: netstat -ltn | grep -q :8080
      interval: 5s
