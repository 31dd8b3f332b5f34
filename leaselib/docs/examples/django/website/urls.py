from django.contrib import admin
from django.urls import path, re_path
from reminders import views

urlpatterns = [
    path("", views.home),
    path("admin/", admin.site.urls),
    path("reminders", views.create_reminder, name="create_reminder"),
    path("exports", views.create_export, name="create_export"),
    path("exports/<name>", views.show_export, name="show_export"),
    path("exports/<name>/reminders.csv", views.download_export, name="download_export"),
    re_path("^jobs/[a-z.]*$", views.jobs_dashboard),
]
