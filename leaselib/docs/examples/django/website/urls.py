from django.contrib import admin
from django.urls import path, re_path
from reminders import views

urlpatterns = [
    path("", views.count_reminders),
    path("admin/", admin.site.urls),
    path("reminders", views.create_reminder),
    re_path("^jobs/[a-z.]*$", views.jobs_dashboard),
]
